package vault

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/shepherd-project/shepherd/api/base/atomicfile"
	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/bucket"
)

// Dir is a Store in a directory that all servers have mounted. Its methods do not hang with the file system.
type Dir struct {
	Path string
	// Admit fails if a file of that size must not be written.
	Admit func(ctx context.Context, size int64) error
}

func (d Dir) String() string { return datadir.Display(d.Path) }

// Walk implements Store.
func (d Dir) Walk(ctx context.Context, dir string) (objects []bucket.Object, err error) {
	if _, err := Call(ctx, d, func() (fs.FileInfo, error) { return os.Stat(d.Path) }); err != nil {
		return nil, err
	}
	err = fs.WalkDir(guardedFS{os.DirFS(d.Path), ctx, d}, dir, func(name string, e fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil && e.Type().IsRegular() {
			info, err = Call(ctx, d, e.Info)
		}
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case len(objects) >= bucket.MaxWalk:
			return fmt.Errorf("%s/%s has more than %d files", d, dir, bucket.MaxWalk)
		case info != nil:
			objects = append(objects, bucket.Object{Name: strings.TrimPrefix(name, dir+"/"), Size: info.Size()})
		}
		return err
	})
	return objects, err
}

// Range implements Store.
func (d Dir) Range(ctx context.Context, name string, offset, length int64) (io.ReadCloser, int64, error) {
	f, err := Call(ctx, d, func() (*os.File, error) { return os.Open(filepath.Join(d.Path, name)) })
	if err != nil {
		return nil, 0, err
	}
	info, err := Call(ctx, d, f.Stat)
	if err != nil {
		return nil, 0, errors.Join(err, d.release(f.Close))
	}
	size := max(0, info.Size()-offset)
	if length > 0 {
		size = min(size, length)
	}
	return &guardedReader{ctx: ctx, dir: d, r: io.NewSectionReader(f, offset, size), file: f}, size, nil
}

// Size implements Store.
func (d Dir) Size(ctx context.Context, name string) (int64, error) {
	info, err := Call(ctx, d, func() (fs.FileInfo, error) { return os.Stat(filepath.Join(d.Path, name)) })
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// Put implements Store.
func (d Dir) Put(ctx context.Context, name string, r io.Reader, size int64, _, _ []byte) error {
	write := func(w io.Writer) error {
		_, err := io.CopyN(w, r, size)
		return err
	}
	if err := d.do(ctx, func() error { return d.Admit(ctx, size) }); err != nil {
		return err
	}
	path := filepath.Join(d.Path, name)
	if err := d.do(ctx, func() error { return os.MkdirAll(filepath.Dir(path), 0o700) }); err != nil {
		return err
	}
	err := d.create(ctx, path, write)
	for len(path) > len(d.Path) && err == nil { // the directories may be new too
		path = filepath.Dir(path)
		parent := path
		err = d.do(ctx, func() error { return atomicfile.SyncDir(parent) })
	}
	return err
}

// create makes a file with all that write gives it, or none.
func (d Dir) create(ctx context.Context, path string, write func(io.Writer) error) error {
	lasting := context.WithoutCancel(ctx) // or nobody would discard the file
	f, err := Call(lasting, d, func() (*atomicfile.File, error) { return atomicfile.Create(path, 0o600) })
	if err != nil {
		return err
	}
	if err := write(d.Writer(ctx, f.File)); err != nil {
		return errors.Join(err, d.release(f.Discard))
	}
	return d.release(func() error {
		if err := f.Commit(); err != nil {
			return errors.Join(err, f.Discard())
		}
		return nil
	})
}

// Writer is SyncWriter with timeouts, for a file of the directory.
func (d Dir) Writer(ctx context.Context, f *os.File) io.Writer {
	return &guardedWriter{ctx: ctx, dir: d, w: SyncWriter(f)}
}

// Delete implements Store.
func (d Dir) Delete(ctx context.Context, name string) error {
	if err := d.do(ctx, func() error { return os.Remove(filepath.Join(d.Path, name)) }); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// syncEvery limits the dirty data of a backup. One large fsync at the end could stall the Raft
// log on the same disk for long enough that the leader gives up.
const syncEvery = 4 << 20

// SyncWriter returns a writer that syncs the file every few MiB.
func SyncWriter(f *os.File) io.Writer { return &syncWriter{f: f} }

type syncWriter struct {
	f     *os.File
	dirty int
}

func (w *syncWriter) Write(p []byte) (int, error) {
	n, err := w.f.Write(p)
	w.dirty += n
	if err == nil && w.dirty >= syncEvery {
		w.dirty = 0
		if err := w.f.Sync(); err != nil {
			return 0, err // io.CopyN drops an error that comes with the full count
		}
	}
	return n, err
}
