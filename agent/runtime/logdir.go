package runtime

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/shepherd-project/shepherd/agent/runtime/shim"
)

// LogDir is a directory with the logs of one pod. It may have been moved; see Runtime.KeepLogs.
type LogDir string

// LogRun is the log of one attempt of a container.
type LogRun struct {
	Container string
	Attempt   int
	// FollowsRemoved says that the container's output before this log is gone: a rotation or a restart has removed it.
	FollowsRemoved bool
}

// LogDir returns ErrNotFound for a pod that is not listed and has no logs.
func (r *Runtime) LogDir(podUID string) (LogDir, error) {
	dir, err := r.findLogDir(podUID)
	return LogDir(dir), err
}

// KeepLogs makes RemovePod move the pod's logs to a new directory on the same file system, instead of removing them.
func (r *Runtime) KeepLogs(podUID string, to LogDir) { r.keptLogs.Store(podUID, to) }

// moveLogs reports whether it has moved the directory. A failure costs the logs, and never the pod's removal.
func (r *Runtime) moveLogs(podUID, dir string) bool {
	to, keeps := r.keptLogs.Load(podUID)
	if !keeps {
		return false
	}
	target := string(to.(LogDir))
	err := os.MkdirAll(filepath.Dir(target), 0o700)
	if err == nil {
		err = os.Rename(dir, target)
	}
	if err != nil {
		r.log.Warn("the logs of a deleted pod cannot be kept", "uid", podUID, "error", err)
	}
	return err == nil
}

// Runs lists the logs, by container and attempt. A missing directory has none.
func (d LogDir) Runs() ([]LogRun, error) {
	containers, err := os.ReadDir(string(d))
	if err != nil {
		return nil, ignoreMissing(err)
	}
	var runs []LogRun
	for _, container := range containers {
		dir := filepath.Join(string(d), container.Name())
		attempts, err := loggedAttempts(dir)
		if err != nil {
			return nil, err
		}
		for i, attempt := range attempts {
			rotated, err := shim.RotatedLogs(filepath.Join(dir, logName(attempt)))
			if err != nil {
				return nil, err
			}
			lacksAttempts := i == 0 && attempt > 0
			lacksFiles := len(rotated) > 0 && rotated[0] > 1
			runs = append(runs, LogRun{container.Name(), attempt, lacksAttempts || lacksFiles})
		}
	}
	return runs, nil
}

// Open reads a log up to its present end, with timestamps. The caller closes it.
func (d LogDir) Open(ctx context.Context, run LogRun) (io.ReadCloser, error) {
	path := filepath.Join(string(d), run.Container, logName(run.Attempt))
	files, err := openLogFiles(path)
	if err != nil {
		return nil, fmt.Errorf("log of container %s: %w", run.Container, err)
	}
	return newLogReader(ctx, path, files, LogOptions{Timestamps: true}, func() bool { return true }), nil
}
