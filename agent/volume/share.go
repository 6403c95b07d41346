package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/base/fsprobe"
	"github.com/shepherd-project/shepherd/api/base/input"
)

// A path that a pod or an administrator names may be on a share whose server is gone. Only that share's pods may wait for it.

// ErrUnresponsive is part of the error for a path whose file system has not responded in time.
var ErrUnresponsive = errors.New("the file system does not respond")

// shareTimeout is how long a look at such a path may take. A disk that takes longer to spin up passes the next attempt.
const shareTimeout = 10 * time.Second

// onShare makes a short call that uses a path, and that may be repeated. While an earlier one hangs, it fails at once.
func onShare[T any](ctx context.Context, m *Manager, path string, call func() (T, error)) (T, error) {
	guard, _ := m.shares.LoadOrStore(path, &input.Guard{Timeout: shareTimeout})
	var returned atomic.Bool
	value, err := input.Guarded(ctx, guard.(*input.Guard), path, func() (T, error) {
		defer m.shares.CompareAndDelete(path, guard)
		defer returned.Store(true)
		fsprobe.Await(path, fsprobe.Stat)
		return call()
	})
	if err != nil && ctx.Err() == nil && !returned.Load() {
		err = unresponsive(path)
	}
	return value, err
}

func unresponsive(path string) error {
	return fmt.Errorf("%s: %w: check its mount on the node, and its server", path, ErrUnresponsive)
}

// Stat is os.Stat for a path that may be on a share.
func (m *Manager) Stat(ctx context.Context, path string) (fs.FileInfo, error) {
	return onShare(ctx, m, path, func() (fs.FileInfo, error) { return os.Stat(path) })
}

// checkResponds fails only for a path that hangs, or if ctx ends.
func (m *Manager) checkResponds(ctx context.Context, path string) error {
	if _, err := m.Stat(ctx, path); errors.Is(err, ErrUnresponsive) || ctx.Err() != nil {
		return err
	}
	return nil
}
