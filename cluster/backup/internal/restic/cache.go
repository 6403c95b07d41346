package restic

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	cachePrefix = "shepherd-restic-"
	cacheFlag   = "--cache-dir="
	// maxCache holds the indexes and directories of several million files.
	maxCache = 512 << 20
	// cacheInterval is how often the size of the cache is checked.
	cacheInterval = 200 * time.Millisecond
)

var errCacheFull = errors.New("restic's cache is full")

// cached runs restic with a temporary cache. A node decides how large that gets, and it may share
// a disk with the Raft log. So a run that exceeds the limit begins again without a cache.
func (r Run) cached(ctx context.Context, limit int64) error {
	dir, err := os.MkdirTemp("", cachePrefix)
	if err != nil {
		return r.run(ctx, "--no-cache") // it is only slower
	}
	unlock, err := lockCache(dir)
	if err != nil { // the start of another server has taken it for a leftover
		return errors.Join(os.RemoveAll(dir), r.run(ctx, "--no-cache"))
	}
	defer unlock()
	limited, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		for sizeOf(dir) < limit {
			select {
			case <-time.After(cacheInterval):
			case <-limited.Done():
				return
			}
		}
		cancel(errCacheFull)
	}()
	err = r.run(limited, cacheFlag+dir)
	if left := os.RemoveAll(dir); left != nil {
		return errors.Join(err, left)
	}
	if err != nil && errors.Is(context.Cause(limited), errCacheFull) {
		return r.run(ctx, "--no-cache")
	}
	return err
}

// RemoveLeftCaches removes the caches of servers that were killed. A run locks its own, so those in use stay.
func RemoveLeftCaches() error {
	entries, err := os.ReadDir(os.TempDir())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, entry := range entries {
		if !entry.IsDir() || !strings.HasPrefix(entry.Name(), cachePrefix) {
			continue
		}
		dir := filepath.Join(os.TempDir(), entry.Name())
		if unlock, busy := lockCache(dir); busy == nil {
			err = errors.Join(err, os.RemoveAll(dir))
			unlock()
		}
	}
	return err
}

// sizeOf skips the files that restic renames or removes meanwhile.
func sizeOf(dir string) (size int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error { // the callback returns no error
		if err == nil {
			size += info.Size()
		}
		return nil
	})
	return size
}
