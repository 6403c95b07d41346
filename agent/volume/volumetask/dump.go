package volumetask

import (
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/volume/restic"
	"github.com/shepherd-project/shepherd/agent/volume/staging"
	"github.com/shepherd-project/shepherd/agent/volume/treecopy"
)

const (
	dumpFile = "dump"
	// dumpTimeout ends a command that hangs, because the node's other backups wait for it.
	dumpTimeout = time.Hour
	// dumpMargin ends a dump before the disk's guard would, in bytes.
	dumpMargin = 1 << 20
	// maxComplaint is how much of the command's standard error is kept.
	maxComplaint = 400
)

// dump is a command whose standard output stands for a volume.
type dump struct {
	pod       *corev1.Pod
	container string
	args      []string
}

// writerFunc is an io.Writer.
type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// errDumpNeedsSpace ends a dump that could go on only if kept data were erased.
var errDumpNeedsSpace = fmt.Errorf("%w: the dump is larger than it was measured", treecopy.ErrNoSpace)

// backupWithSpace is backup on a disk that may be short of space. A dump's size is unknown until it ends, and it may
// never end. So before kept data is erased for dumps, they run once only to be measured.
func (t *task) backupWithSpace(ctx context.Context) error {
	if t.disk.has(margin.Bytes) {
		if err := t.disk.guard(ctx, t.backup); !errors.Is(err, errDumpNeedsSpace) {
			return err
		}
	}
	size, err := t.measureDumps(ctx)
	if err == nil {
		err = t.disk.ask(ctx, tree.Usage{Bytes: size})
	}
	if err != nil {
		return err
	}
	t.dumpAllowance = size + size/4 // the data may have grown since
	return t.disk.guard(ctx, t.backup)
}

// measureDumps returns the size of all dumps. It fails soon after that exceeds what kept data could make room for.
func (t *task) measureDumps(ctx context.Context) (size int64, err error) {
	volumes, err := t.resolve(ctx, staging.Backup(t.cfg.LocalDir))
	if err != nil {
		return 0, err
	}
	var nextProbe int64
	count := func(p []byte) (int, error) {
		size += int64(len(p))
		t.setProgress("measuring the dump", size, 0)
		if size < nextProbe {
			return len(p), nil
		}
		nextProbe = size + size/8
		return len(p), t.disk.probe(ctx, tree.Usage{Bytes: size})
	}
	for _, v := range volumes {
		if v.dump == nil {
			continue
		}
		if _, err := t.execDump(ctx, v.dump, count); err != nil {
			return 0, v.dump.blame(err)
		}
	}
	return size, nil
}

func (d *dump) blame(err error) error {
	return fmt.Errorf("the dump command of pod %s/%s, in container %s: %w", d.pod.Namespace, d.pod.Name, d.container, err)
}

// runDump stages the output of a volume's dump command. It counts only if there is some, and the command succeeds.
func (t *task) runDump(ctx context.Context, v *staged) (err error) {
	defer func() {
		if err != nil {
			err = v.dump.blame(err)
		}
	}()
	// As in a new volume, any user of the pod that loads the dump has access.
	root := filepath.Join(v.dir, restic.DataDir)
	if err := errors.Join(os.Mkdir(root, 0o700), os.Chmod(root, 0o777)); err != nil {
		return err
	}
	file, err := os.Create(filepath.Join(root, dumpFile))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Chmod(0o644), file.Close()) }()

	var size int64
	v.time = time.Now()
	t.setProgress("dumping", 0, 0)
	complaint, err := t.execDump(ctx, v.dump, func(p []byte) (int, error) {
		if err := t.admitDump(ctx, int64(len(p))); err != nil {
			return 0, err
		}
		n, err := file.Write(p)
		size += int64(n)
		t.setProgress("dumping", size, 0)
		return n, err
	})
	switch {
	case err != nil:
		return err
	case size == 0:
		return errors.New("it printed nothing. Make it write the dump to standard output")
	case isEmptyGzip(io.NewSectionReader(file, 0, size)): // a script has hidden the failure in its pipe
		return fmt.Errorf("it printed a gzip file without content: %q. Check the command before gzip", complaint)
	}
	return nil
}

// admitDump fails unless the disk takes more bytes of a dump. It erases kept data only for those that were measured.
func (t *task) admitDump(ctx context.Context, bytes int64) error {
	t.dumpAllowance -= bytes
	if t.disk.has(bytes + dumpMargin) {
		return nil
	}
	if t.dumpAllowance >= 0 {
		return t.disk.ask(ctx, tree.Usage{Bytes: bytes})
	}
	return cmp.Or(t.disk.probe(ctx, tree.Usage{Bytes: bytes}), errDumpNeedsSpace)
}

// execDump runs a dump command until it ends, or output fails. It returns the end of its standard error.
func (t *task) execDump(ctx context.Context, d *dump, output writerFunc) (complaint string, err error) {
	ctx, stop := context.WithTimeoutCause(ctx, dumpTimeout, fmt.Errorf("it has not ended within %v", dumpTimeout))
	defer stop()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var stderr []byte
	code, err := t.cfg.Runtime.Exec(ctx, string(d.pod.UID), d.container, runtime.ExecConfig{
		Args: failEarly(d.args), AwaitOutput: true, Reap: true,
		Stdout: writerFunc(func(p []byte) (int, error) {
			n, err := output(p)
			if err != nil {
				cancel(err)
			}
			return n, err
		}),
		Stderr: writerFunc(func(p []byte) (int, error) {
			stderr = append(stderr, p...)
			stderr = stderr[max(len(stderr)-maxComplaint, 0):]
			return len(p), nil
		}),
	})
	if ctx.Err() != nil {
		return "", context.Cause(ctx)
	}
	if err != nil {
		return "", fmt.Errorf("%w. Check the pod and its annotation %s", err, annotationCommand)
	}
	complaint = strings.TrimSpace(string(stderr))
	if code != 0 {
		return "", fmt.Errorf("exit code %d: %q. Correct the pod's annotation %s", code, complaint, annotationCommand)
	}
	return complaint, nil
}

func isEmptyGzip(r io.Reader) bool {
	content, err := gzip.NewReader(r)
	if err != nil {
		return false
	}
	_, err = io.ReadFull(content, make([]byte, 1))
	return err == io.EOF
}
