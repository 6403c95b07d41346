package backup

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/shepherd-project/shepherd/api/datadir"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// target is a place for scheduled backups. Its methods may hang.
type target interface {
	fmt.Stringer
	// list returns what has the name of a scheduled backup, of any cluster.
	list(ctx context.Context) ([]savedBackup, error)
	open(ctx context.Context, name string) (io.ReadCloser, error)
	// save writes a backup and reads it back.
	save(ctx context.Context, c *content) error
	remove(ctx context.Context, name string) error
}

func copyFrom(ctx context.Context, t target, name string, w io.Writer) error {
	r, err := t.open(ctx, name)
	if err != nil {
		return err
	}
	defer r.Close()
	if _, err := io.Copy(w, r); err != nil {
		return fmt.Errorf("copy %s from %s: %w", name, t, err)
	}
	return nil
}

// content is a backup that can be written more than once, with the same bytes. So its size and
// digests are known beforehand, without a copy in memory or on disk.
type content struct {
	name       string
	passphrase []byte
	write      func(io.Writer) error

	size        int64
	md5, sha256 []byte
}

func (c *content) measure(ctx context.Context) error {
	weak, strong := md5.New(), sha256.New()
	w := &writerUntil{ctx: ctx, w: io.MultiWriter(weak, strong)}
	err := c.write(w)
	c.size, c.md5, c.sha256 = w.written, weak.Sum(nil), strong.Sum(nil)
	return err
}

// check compares what a target returns with what was written.
func (c *content) check(r io.Reader, t target) error {
	sum := sha256.New()
	if _, err := io.Copy(sum, io.LimitReader(r, c.size+1)); err != nil {
		return fmt.Errorf("read %s back from %s: %w", c.name, t, err)
	}
	if !bytes.Equal(sum.Sum(nil), c.sha256) {
		return fmt.Errorf("%w: %s returns other bytes for %s than were written", ErrDamaged, t, c.name)
	}
	return nil
}

// writerUntil counts bytes, and fails once its context has ended.
type writerUntil struct {
	ctx     context.Context
	w       io.Writer
	written int64
}

func (w *writerUntil) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := w.w.Write(p)
	w.written += int64(n)
	return n, err
}

// dirTarget keeps backups in a directory.
type dirTarget struct {
	dir string
	// admit is called when the file is open, which pins its file system, and before it has any data.
	admit func(ctx context.Context, size int64) error
	// load checks a new backup by loading its state, which takes as much memory again as the
	// server's own. Otherwise only its bytes are compared.
	load bool
}

func (t dirTarget) String() string { return datadir.Display(t.dir) }

func (t dirTarget) list(context.Context) (saved []savedBackup, err error) {
	entries, err := os.ReadDir(t.dir)
	if err != nil {
		return nil, storage.Explain("look for backups in", t.dir, err)
	}
	for _, e := range entries {
		b, ok := parseName(e.Name())
		if !ok || !e.Type().IsRegular() {
			continue
		}
		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, storage.Explain("look for backups in", t.dir, err)
		}
		b.size = info.Size()
		saved = append(saved, b)
	}
	return saved, nil
}

func (t dirTarget) open(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(filepath.Join(t.dir, name))
}

func (t dirTarget) remove(_ context.Context, name string) error {
	if err := os.Remove(filepath.Join(t.dir, name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (t dirTarget) save(ctx context.Context, c *content) error {
	write := func(f *os.File) error {
		if err := t.admit(ctx, c.size); err != nil {
			return err
		}
		return c.write(&writerUntil{ctx: ctx, w: &syncWriter{f: f}})
	}
	return saveFile(filepath.Join(t.dir, c.name), write, func(temp string) error {
		if t.load {
			_, err := open(temp, c.passphrase)
			return err
		}
		f, err := os.Open(temp)
		if err != nil {
			return err
		}
		defer f.Close()
		return c.check(f, t)
	})
}

// syncEvery limits the dirty data of a backup. One large fsync at the end could stall the Raft
// log on the same disk for long enough that the leader gives up.
const syncEvery = 4 << 20

type syncWriter struct {
	f     *os.File
	dirty int
}

func (w *syncWriter) Write(p []byte) (int, error) {
	n, err := w.f.Write(p)
	if w.dirty += n; err == nil && w.dirty >= syncEvery {
		w.dirty, err = 0, w.f.Sync()
	}
	return n, err
}
