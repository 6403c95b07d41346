package volumetask

import (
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
)

const (
	dumpFile = "dump"
	// dumpTimeout ends a command that hangs, because the node's other backups wait for it.
	dumpTimeout = time.Hour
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

// runDump stages the output of a volume's dump command. It counts only if there is some, and the command succeeds.
func (t *task) runDump(ctx context.Context, v *staged) (err error) {
	d := v.dump
	defer func() {
		if err != nil {
			err = fmt.Errorf("the dump command of pod %s/%s, in container %s: %w", d.pod.Namespace, d.pod.Name, d.container, err)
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
	ctx, stop := context.WithTimeoutCause(ctx, dumpTimeout, fmt.Errorf("it has not ended within %v", dumpTimeout))
	defer stop()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var size int64
	var complaint []byte
	v.time = time.Now()
	t.setProgress("dumping", 0, 0)
	code, err := t.cfg.Runtime.Exec(ctx, string(d.pod.UID), d.container, runtime.ExecConfig{
		Args: failEarly(d.args), AwaitOutput: true, Reap: true,
		Stdout: writerFunc(func(p []byte) (n int, err error) {
			err = t.disk.ask(ctx, tree.Usage{Bytes: int64(len(p))})
			if err == nil {
				n, err = file.Write(p)
			}
			if err != nil {
				cancel(err)
			}
			size += int64(n)
			t.setProgress("dumping", size, 0)
			return n, err
		}),
		Stderr: writerFunc(func(p []byte) (int, error) {
			complaint = append(complaint, p...)
			complaint = complaint[max(len(complaint)-maxComplaint, 0):]
			return len(p), nil
		}),
	})
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil:
		return fmt.Errorf("%w. Check the pod and its annotation %s", err, annotationCommand)
	case code != 0:
		return fmt.Errorf("exit code %d: %q. Correct the pod's annotation %s", code, strings.TrimSpace(string(complaint)), annotationCommand)
	case size == 0:
		return errors.New("it printed nothing. Make it write the dump to standard output")
	case isEmptyGzip(io.NewSectionReader(file, 0, size)): // a script has hidden the failure in its pipe
		return fmt.Errorf("it printed a gzip file without content: %q. Check the command before gzip",
			strings.TrimSpace(string(complaint)))
	}
	return nil
}

func isEmptyGzip(r io.Reader) bool {
	content, err := gzip.NewReader(r)
	if err != nil {
		return false
	}
	_, err = io.ReadFull(content, make([]byte, 1))
	return err == io.EOF
}
