package restic

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

const (
	// maxCache holds the indexes and directories of several million files.
	maxCache = 512 << 20
	// cacheInterval is how often the size of the cache is checked.
	cacheInterval = 200 * time.Millisecond
)

var errCacheFull = errors.New("restic's cache is full")

// cached runs restic with a temporary cache. A node decides how large that gets, and it may share
// a disk with the Raft log. So a run that exceeds the limit begins again without a cache.
func (r Run) cached(ctx context.Context, limit int64) error {
	dir, err := os.MkdirTemp("", "shepherd-restic-")
	if err != nil {
		return r.run(ctx, "--no-cache") // it is only slower
	}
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
	err = r.run(limited, "--cache-dir="+dir)
	if left := os.RemoveAll(dir); left != nil {
		return errors.Join(err, left)
	}
	if err != nil && errors.Is(context.Cause(limited), errCacheFull) {
		return r.run(ctx, "--no-cache")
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
