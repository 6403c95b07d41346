package volumes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
)

const (
	// bytesPerSecond limits a server's relay, so that Raft keeps its CPU and its network.
	bytesPerSecond = 100 << 20
	paceBytes      = 64 << 10
	// stallTimeout ends a transfer in which the client moves no bytes.
	stallTimeout = 30 * time.Second
)

// serveRelay gives a node the repository of one volume of one of its tasks, at TASK/VOLUME/.
func (s *Service) serveRelay(w http.ResponseWriter, r *http.Request) error {
	node := routes.Caller(r)
	parts := strings.SplitN(strings.TrimPrefix(r.URL.Path, volumebackup.PathRelay), "/", 3)
	if len(parts) < 3 {
		return errOver
	}
	release, err := s.slots.acquire(r.Context(), node)
	if err != nil {
		return err
	}
	defer release()
	authorize := func(ctx context.Context) (*world, *task, error) {
		world, err := s.currentWorld(ctx)
		if err != nil {
			return nil, nil, err
		}
		t, err := world.taskOf(node, parts[0])
		return world, t, err
	}
	world, t, err := authorize(r.Context())
	if err != nil {
		return err
	}
	i := slices.IndexFunc(t.Volumes, func(v taskVolume) bool { return v.Name == parts[1] })
	if i < 0 {
		return errOver
	}
	if world.schedule.Store == nil {
		return errNoTarget
	}
	v := t.Volumes[i]
	backend := &vault.Backend{Repository: v.Repository.in(world.schedule.Store), Password: t.Password, Snapshots: []string{v.Snapshot}}
	if t.Kind == volumebackup.KindBackup {
		// An index that arrived after its task could name packs that a prune has removed.
		backend.Allow = func(ctx context.Context) error { _, _, err := authorize(ctx); return err }
	}
	if _, isDir := world.schedule.Store.(vault.Dir); isDir {
		if err := backend.Repository.Exists(r.Context()); err != nil {
			return fmt.Errorf("server %s does not see the repository; all servers must mount the same directory at %s: %w", s.cfg.Name, world.schedule.Store, err)
		}
	}
	s.relay(w, r, backend, "/"+parts[2])
	return nil
}

// serveRead gives an administrator any claim's repository, with the keys that the passphrase opens.
func (s *Service) serveRead(w http.ResponseWriter, r *http.Request) error {
	schedule, err := s.cfg.Schedule(s.cfg.Store.View())
	m := vault.RepositoryPattern.FindStringSubmatch(strings.TrimPrefix(r.URL.Path, volumebackup.PathRead))
	switch {
	case err != nil:
		return err
	case schedule.Store == nil:
		return errNoTarget
	case m == nil:
		return refusef("the path names no repository of a claim")
	}
	s.relay(w, r, &vault.Backend{Repository: &vault.Repository{Store: schedule.Store, Path: m[1]}}, m[2])
	return nil
}

func (s *Service) relay(w http.ResponseWriter, r *http.Request, backend *vault.Backend, path string) {
	backend.Failed = func(err error) {
		s.cfg.Logger.Warn("a request for a volume's repository failed", "repository", backend.Repository.Path, "error", err)
	}
	p := &paced{ResponseWriter: w, ctx: r.Context(), body: r.Body, control: http.NewResponseController(w), rate: s.byteRate}
	r = r.Clone(r.Context())
	r.URL.Path, r.Body = path, p
	defer p.end()
	backend.ServeHTTP(p, r)
}

// paced is a request's body and its response, within the server's rate and with a deadline for each step.
type paced struct {
	http.ResponseWriter
	ctx     context.Context
	body    io.Reader
	control *http.ResponseController
	rate    *rate.Limiter

	// mu guards ended, and is held while the body is read: the S3 client may read after the handler has returned.
	mu    sync.Mutex
	ended bool
}

func (p *paced) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended = true
}

// within limits a call that waits for the client.
func within(setDeadline func(time.Time) error, call func() (int, error)) (int, error) {
	if err := setDeadline(time.Now().Add(stallTimeout)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return 0, err
	}
	n, err := call()
	if err == nil || err == io.EOF {
		_ = setDeadline(time.Time{}) // if it fails, so does the next call
	}
	return n, err
}

func (p *paced) Read(buf []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended {
		return 0, http.ErrBodyReadAfterClose
	}
	n, err := within(p.control.SetReadDeadline, func() (int, error) { return p.body.Read(buf[:min(len(buf), paceBytes)]) })
	if late := p.rate.WaitN(p.ctx, n); late != nil {
		return 0, late
	}
	return n, err
}

func (p *paced) Close() error { return nil }

func (p *paced) Write(data []byte) (written int, err error) {
	for chunk := range slices.Chunk(data, paceBytes) {
		if err := p.rate.WaitN(p.ctx, len(chunk)); err != nil {
			return written, err
		}
		n, err := within(p.control.SetWriteDeadline, func() (int, error) { return p.ResponseWriter.Write(chunk) })
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}
