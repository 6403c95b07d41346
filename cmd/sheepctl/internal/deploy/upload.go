package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// errNoExecutor is a fault of the user's computer, so the machine must not count as lost.
var errNoExecutor = errors.New("it responds, but has no matching sheepctl")

// sendExecutor is for a machine that has no Shepherd, or a release with another protocol.
func (h *host) sendExecutor(arch string, send func(io.Reader, int64) error) error {
	if h.link.closing.Load() {
		return errors.New("its session has ended")
	}
	path, err := h.link.source.Executor(arch)
	if err != nil {
		return fmt.Errorf("%w: %w", errNoExecutor, err)
	}
	h.say("uploading sheepctl for linux/%s, which does the work there", arch)
	return h.withProgress(path, "sheepctl", send)
}

func (h *host) withProgress(path, name string, send func(io.Reader, int64) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	defer h.link.waitFor("")
	return send(&progressReader{Reader: f, host: h, name: name, total: info.Size()}, info.Size())
}

// makeStage creates the run's directory, which only root can use.
// It asks the machine each time, because the previous holder of the lease may have removed the directory.
func (h *host) makeStage(ctx context.Context) error {
	stage := remote.StagePrefix + h.link.id
	if err := do(context.WithoutCancel(ctx), h, remote.MakeStage, stage); err != nil { // or it could follow the cleanup
		return err
	}
	h.stage = stage
	h.link.staged.Store(h.target, h)
	return nil
}

// upload puts the programs into the run's directory.
func (h *host) upload(ctx context.Context) error {
	if h.version != "" {
		return nil
	}
	dir, err := h.link.source.Programs(h.arch)
	if err != nil {
		return fmt.Errorf("%s: %w", h.label, err)
	}
	h.say("uploading the programs for linux/%s", h.arch)
	if err := h.makeStage(ctx); err != nil {
		return err
	}
	for _, name := range layout.Programs {
		if err := h.sendProgram(ctx, filepath.Join(dir, name), name); err != nil {
			return err
		}
	}
	out, err := h.output(ctx, h.stage+"/shepherd", "version")
	if err != nil {
		return fmt.Errorf("%w\n  The program does not run there. Use a release, or build with CGO_ENABLED=0", err)
	}
	if h.version = versionIn(out); h.version == "" {
		return fmt.Errorf("%s: %q is too old to be installed over SSH; use its scripts/install", h.label, printable(out))
	}
	return nil
}

// sendProgram skips one that the machine has, as its executor or among its installed programs.
func (h *host) sendProgram(ctx context.Context, path, name string) error {
	info, errStat := os.Stat(path)
	sum, errSum := h.link.source.Sum(path)
	if err := errors.Join(errStat, errSum); err != nil {
		return err
	}
	want := remote.Equal{Path: h.stage + "/" + name, Candidate: h.bin + "/" + name, Size: info.Size(), Sum: sum}
	if reused, err := query(ctx, h, remote.Reuse, want); reused || err != nil {
		return err
	}
	return h.send(ctx, path, name, 0o755)
}

// send copies a file into the run's directory.
func (h *host) send(ctx context.Context, path, name string, mode fs.FileMode) error {
	return h.withProgress(path, name, func(body io.Reader, _ int64) error {
		_, err := stream(ctx, h, remote.Write, remote.File{Path: h.stage + "/" + name, Mode: mode}, body, h.showLines)
		return err
	})
}

// installed returns the version of the machine's programs. It is "" up to v0.2.0, and for broken programs.
func (h *host) installed(ctx context.Context) (string, error) {
	out, err := h.output(ctx, h.bin+"/shepherd", "version")
	if failedThere(err) {
		return "", nil
	}
	return versionIn(out), err
}

// versionIn reads the output of `shepherd version`. Up to v0.2.0, that has only the version of Kubernetes.
func versionIn(out string) string {
	words := strings.Fields(printable(out))
	if len(words) < 2 || words[0] != "shepherd" || strings.HasSuffix(words[1], "+shepherd") {
		return ""
	}
	return words[1]
}

// progressReader counts what is sent to a machine.
type progressReader struct {
	io.Reader
	host        *host
	name        string
	done, total int64
	ended       atomic.Bool
}

func (p *progressReader) Read(b []byte) (int, error) {
	n, err := p.Reader.Read(b)
	p.done += int64(n)
	p.ended.Store(err != nil)
	p.host.link.waitFor(fmt.Sprintf("%s has %d of %d MB of %s", p.host.label, p.done/1e6, p.total/1e6, p.name))
	return n, err
}
