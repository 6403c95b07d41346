package storage

import (
	"context"
	"errors"
	"io"
	"os"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/api/residency"
)

// bbolt maps the log, so each page that it has read stays resident, and hides what becomes of the
// disk's copy. A scrub therefore releases the mapping, and now and then replaces the page cache.

const (
	// residentBytes is how much a scrub reads between two releases.
	residentBytes = 4 << 20
	// refreshInterval limits the reads from the disk, which may be metered or slow.
	refreshInterval = 10 * time.Minute
	refreshChunk    = 2 << 20
)

func (f *logFile) release() {
	f.writes.Lock() // a write may move the mapping
	defer f.writes.Unlock()
	b := f.store.Load()
	b.mapped.Lock()
	defer b.mapped.Unlock()
	residency.ReleaseFile(b.lock)
}

// refreshCache reads the file from the disk, if that is due. Each chunk is back in the cache at once,
// because a write that had to fault its pages in would wait for the disk one page at a time.
func (f *logFile) refreshCache(ctx context.Context) error {
	f.mu.Lock()
	due := time.Since(f.cachedAt) >= refreshInterval
	if due {
		f.cachedAt = time.Now()
	}
	f.mu.Unlock()
	if !due {
		return nil
	}
	file, err := os.Open(f.path)
	if err != nil {
		return err
	}
	defer file.Close() // read-only
	f.release()
	chunk := make([]byte, refreshChunk)
	for at := int64(0); err == nil && ctx.Err() == nil; at += refreshChunk {
		dropRange(file, at, refreshChunk)
		_, err = file.ReadAt(chunk, at)
	}
	switch {
	case errors.Is(err, io.EOF):
		return nil
	case errors.Is(err, syscall.EIO):
		return f.note(damaged("%w", err))
	}
	return err
}
