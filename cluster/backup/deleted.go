package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/deleted"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

const (
	// DeletedDir, in LocalDir, holds the last state of each deleted namespace.
	DeletedDir = "deleted-namespaces"
	// deletedShare is the divisor for the space of those files: a tenth of what the backups may take. The backups do
	// not count those files, so no deletion pushes out a backup.
	deletedShare = 10 * localShare
	// maxUnsaved limits the memory for the states that wait for a disk that is full or fails, in bytes.
	maxUnsaved = 32 << 20
	// followPause gathers the events of a busy store.
	followPause = 100 * time.Millisecond
)

// deletions keeps the last states of deleted namespaces on this server's disk. It is safe for concurrent use.
type deletions struct {
	source  *Source
	disk    *Disk
	kick    chan struct{}
	listing input.Guard

	mu       sync.Mutex // guards what follows, and is never held during I/O
	recorder *deleted.Recorder
	unsaved  []*deleted.State

	// failure is that of the last attempt to save, or nil. A health report must not wait for mu.
	failure atomic.Pointer[error]

	saving     sync.Mutex // guards what follows, and the directory
	passphrase string
	secret     []byte // deletedSecret of passphrase
}

func newDeletions(source *Source, disk *Disk) *deletions {
	return &deletions{
		source: source, disk: disk,
		kick: make(chan struct{}, 1), listing: input.Guard{Timeout: listTimeout},
		recorder: deleted.NewRecorder(source.Store, source.CA.ClusterID()),
	}
}

func (d *deletions) dir() vault.Dir {
	return vault.Dir{Path: filepath.Join(d.disk.DataDir, LocalDir, DeletedDir)}
}

// RunDeletions saves each namespace that is deleted, until stopCh is closed. It runs on every server.
func (s *Service) RunDeletions(stopCh <-chan struct{}) {
	reconcile := func(ctx context.Context) (loop.Result, error) {
		if err := s.deletions.save(ctx); err != nil {
			return loop.Result{After: retryAfter}, err
		}
		return loop.Result{}, nil
	}
	s.runner.Run(stopCh, loop.Loop{
		Name: "deleted namespaces", Reconcile: reconcile, Period: lookAfter, Kick: s.deletions.kick,
		Beside: []func(context.Context){s.deletions.follow},
	})
}

// follow reads the store's events before it forgets them. No disk holds it up.
func (d *deletions) follow(ctx context.Context) {
	for backoff.Sleep(ctx, followPause) {
		revision := d.source.Store.View().Revision()
		d.catchUp()
		if d.source.Store.WaitRevision(ctx, revision+1) != nil {
			return
		}
	}
}

func (d *deletions) catchUp() {
	d.mu.Lock()
	defer d.mu.Unlock()
	var states []*deleted.State
	// All servers read the same objects, so a panic must stop none.
	err := loop.Recover(hclog.WithContext(context.Background(), d.source.Logger), func() (err error) {
		states, err = d.recorder.CatchUp()
		return err
	})
	if err != nil {
		d.source.Logger.Warn("this server may lack the last state of a deleted namespace", "error", err)
	}
	if len(states) == 0 {
		return
	}
	d.unsaved = append(d.unsaved, states...)
	if d.failure.Load() != nil {
		d.limitUnsavedLocked()
	}
	loop.Wake(d.kick)
}

func (d *deletions) limitUnsavedLocked() {
	var files []deleted.File
	for _, state := range d.unsaved {
		files = append(files, state.File)
	}
	surplus := deleted.Surplus(files, d.age(), maxUnsaved)
	d.unsaved = slices.DeleteFunc(d.unsaved, func(state *deleted.State) bool { return slices.Contains(surplus, state.File) })
}

// age measures real time, so that no step of the cluster time shortens the retention.
func (d *deletions) age() func(time.Time) time.Duration {
	now := d.source.Cluster.Now()
	steps := d.source.Store.View().Steps() // after now, so none is missing
	return func(date time.Time) time.Duration { return now.Sub(steps.Adjust(date, now)) }
}

// save writes the unsaved states, and removes the surplus files. A state that fails waits for the next call.
func (d *deletions) save(ctx context.Context) error {
	d.saving.Lock()
	defer d.saving.Unlock()
	d.mu.Lock()
	states := slices.Clone(d.unsaved)
	d.mu.Unlock()
	var failure error
	saved := map[*deleted.State]bool{}
	for _, state := range states {
		if err := d.write(ctx, state); err != nil {
			failure = fmt.Errorf("the last state of the deleted namespace %s is not saved: %w", state.Namespace, err)
		} else {
			saved[state] = true
		}
	}
	if err := d.prune(ctx); err != nil && failure == nil {
		failure = fmt.Errorf("the expired states of deleted namespaces are not removed: %w", err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unsaved = slices.DeleteFunc(d.unsaved, func(state *deleted.State) bool { return saved[state] })
	if failure == nil {
		d.failure.Store(nil)
	} else {
		d.failure.Store(&failure)
	}
	return failure
}

// write does nothing in a cluster that has never had a schedule, because that has no passphrase.
func (d *deletions) write(ctx context.Context, state *deleted.State) error {
	view := d.source.Store.View()
	p, err := readPolicy(view)
	if err != nil || p.Passphrase == "" {
		return err
	}
	path := filepath.Join(d.dir().Path, state.Name())
	if _, err := os.Stat(path); err == nil { // a restart has replayed the deletion
		return nil
	}
	if p.Passphrase != d.passphrase {
		if d.secret, err = deletedSecret([]byte(p.Passphrase), state.Cluster); err != nil {
			return err
		}
		d.passphrase = p.Passphrase
	}
	if err := os.MkdirAll(d.dir().Path, 0o700); err != nil {
		return storage.Explain("create", d.dir().Path, err)
	}
	// The file leaves the space that the next backup needs.
	if err := d.disk.admit(d.dir().Path, view.Size()+state.Size); err != nil {
		return err
	}
	h := Header{
		ClusterID: state.Cluster, Server: d.source.Name, Created: state.Time, Revision: state.Revision,
		Epoch: Entry{Revision: state.Revision}.Epoch(), Namespace: state.Namespace,
	}
	return saveFile(path, func(f *os.File) error {
		return write(&writerUntil{ctx: ctx, w: vault.SyncWriter(f)}, h, d.secret, state.Write)
	}, func(temp string) error {
		_, err := ReadHeader(temp)
		return err
	})
}

// files returns the finished files, and the names of those that a killed server has left.
func (d *deletions) files() (files []deleted.File, begun []string, _ error) {
	entries, err := os.ReadDir(d.dir().Path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, storage.Explain("list", d.dir().Path, err)
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".deleted.") {
			begun = append(begun, e.Name())
		}
		f, ok := deleted.ParseName(e.Name())
		if !ok {
			continue
		}
		info, err := e.Info()
		if err != nil {
			return nil, nil, storage.Explain("list", d.dir().Path, err)
		}
		f.Size = info.Size()
		files = append(files, f)
	}
	return files, begun, nil
}

func (d *deletions) prune(ctx context.Context) error {
	files, names, err := d.files()
	if err != nil || len(files)+len(names) == 0 {
		return err
	}
	size, err := d.disk.Size(d.disk.DataDir)
	if err != nil {
		return err
	}
	for _, f := range deleted.Surplus(files, d.age(), int64(size/deletedShare)) {
		names = append(names, f.Name())
	}
	for _, name := range names {
		err = errors.Join(err, d.dir().Delete(ctx, name))
	}
	return err
}

// entries lists the last states of the namespaces that have had a name. It first saves the deletions that this server
// has applied, so a restore that follows a deletion at once finds its state.
func (d *deletions) entries(ctx context.Context, namespace string) ([]Entry, error) {
	d.catchUp()
	return input.Guarded(ctx, &d.listing, d.dir().String(), func() (entries []Entry, _ error) {
		_ = d.save(ctx) // problems reports the failure, and the earlier files can still be read
		d.saving.Lock()
		defer d.saving.Unlock()
		files, _, err := d.files()
		for _, f := range files {
			if f.Namespace == namespace && f.Cluster == d.source.CA.ClusterID() {
				entries = append(entries, Entry{
					Name: f.Name(), Cluster: f.Cluster, Created: f.Time, Revision: f.Revision, Bytes: f.Size,
					Kind: KindDeleted, Server: d.source.Name, Location: d.source.Name + ":" + d.dir().String(),
				})
			}
		}
		return entries, err
	})
}

func (d *deletions) problems() []Problem {
	failure := d.failure.Load()
	if failure == nil {
		return nil
	}
	return []Problem{{Subject: "server/" + d.source.Name, Message: displayed(*failure), Remedy: remedies[KindLocal]}}
}
