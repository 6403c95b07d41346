package vault

import (
	"context"
	"io"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/base/fsprobe"
	"github.com/shepherd-project/shepherd/api/base/input"
)

// A Dir may be on a share whose server is gone. So each call to its file system has a timeout, and while one hangs,
// the others fail at once. Long work is many such calls, and may take any time.

// callTimeout also covers a NAS whose disks spin up, and the sync of syncEvery bytes.
const callTimeout = 30 * time.Second

// probeInterval limits how often a busy Dir pays for fsprobe.
const probeInterval = time.Second

type dirGuard struct {
	input.Guard
	probedAt atomic.Pointer[time.Time] // when the file system last responded to a probe
}

// guards holds a *dirGuard for the path of each Dir. A Dir is a value, and those of one path must share it.
var guards sync.Map

// Call makes a short call to the file system of a Dir. After an error, the call may still be in flight.
func Call[T any](ctx context.Context, d Dir, call func() (T, error)) (T, error) {
	stored, _ := guards.LoadOrStore(d.Path, &dirGuard{Guard: input.Guard{Timeout: callTimeout}})
	guard := stored.(*dirGuard)
	return input.Guarded(ctx, &guard.Guard, "the backup directory "+d.String(), func() (T, error) {
		if last := guard.probedAt.Load(); last == nil || time.Since(*last) > probeInterval {
			fsprobe.Await(d.Path, fsprobe.Stat)
			guard.probedAt.Store(new(time.Now()))
		}
		return call()
	})
}

func (d Dir) do(ctx context.Context, call func() error) error {
	_, err := Call(ctx, d, func() (struct{}, error) { return struct{}{}, call() })
	return err
}

// release makes a call that frees something, also if the directory hangs or ctx has ended.
func (d Dir) release(call func() error) error {
	done := make(chan error, 1)
	go func() { done <- call() }()
	return d.do(context.Background(), func() error { return <-done })
}

// guardedFS lists a Dir with timeouts.
type guardedFS struct {
	fs.FS
	ctx context.Context
	dir Dir
}

func (g guardedFS) Stat(name string) (fs.FileInfo, error) {
	return Call(g.ctx, g.dir, func() (fs.FileInfo, error) { return fs.Stat(g.FS, name) })
}

func (g guardedFS) ReadDir(name string) ([]fs.DirEntry, error) {
	return Call(g.ctx, g.dir, func() ([]fs.DirEntry, error) { return fs.ReadDir(g.FS, name) })
}

// guardedReader reads a file of a Dir with timeouts. A call that is left behind has a buffer of its own.
type guardedReader struct {
	ctx    context.Context
	dir    Dir
	r      io.Reader
	file   io.Closer
	buffer []byte
	err    error // final
}

func (g *guardedReader) Read(p []byte) (n int, err error) {
	if g.err != nil {
		return 0, g.err
	}
	buffer := slices.Grow(g.buffer[:0], min(len(p), syncEvery))[:min(len(p), syncEvery)]
	g.buffer = buffer
	n, g.err = Call(g.ctx, g.dir, func() (int, error) { return g.r.Read(buffer) })
	return copy(p, buffer[:n]), g.err
}

func (g *guardedReader) Close() error { return g.dir.release(g.file.Close) }

// guardedWriter is the same for writes.
type guardedWriter struct {
	ctx    context.Context
	dir    Dir
	w      io.Writer
	buffer []byte
	err    error // final
}

func (g *guardedWriter) Write(p []byte) (written int, err error) {
	for written < len(p) && g.err == nil {
		buffer := append(g.buffer[:0], p[written:min(len(p), written+syncEvery)]...)
		g.buffer = buffer
		var n int
		n, g.err = Call(g.ctx, g.dir, func() (int, error) { return g.w.Write(buffer) })
		written += n
	}
	return written, g.err
}
