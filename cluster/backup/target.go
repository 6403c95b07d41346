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

	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// target is a Store with the scheduled backups at its top. Only save may hang.
type target interface {
	vault.Store
	// list returns what has the name of a scheduled backup, of any cluster.
	list(ctx context.Context) ([]savedBackup, error)
	// save writes a backup and reads it back.
	save(ctx context.Context, c *content) error
}

func copyFrom(ctx context.Context, t target, name string, w io.Writer) error {
	r, _, err := t.Range(ctx, name, 0, 0)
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
	vault.Dir
	// load checks a new backup by loading its state, which takes as much memory again as the
	// server's own. Otherwise only its bytes are compared.
	load bool
}

func (t dirTarget) list(ctx context.Context) (saved []savedBackup, err error) {
	entries, err := vault.Call(ctx, t.Dir, func() ([]fs.DirEntry, error) { return os.ReadDir(t.Path) })
	if err != nil {
		return nil, storage.Explain("look for backups in", t.Path, err)
	}
	for _, e := range entries {
		b, ok := parseName(e.Name())
		if !ok || !e.Type().IsRegular() {
			continue
		}
		info, err := vault.Call(ctx, t.Dir, e.Info)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, storage.Explain("look for backups in", t.Path, err)
		}
		b.size = info.Size()
		saved = append(saved, b)
	}
	return saved, nil
}

func (t dirTarget) save(ctx context.Context, c *content) error {
	write := func(f *os.File) error {
		// The open file pins its file system, and has no data yet.
		if err := t.Admit(ctx, c.size); err != nil {
			return err
		}
		return c.write(&writerUntil{ctx: ctx, w: t.Writer(ctx, f)})
	}
	return saveFile(filepath.Join(t.Path, c.name), write, func(temp string) error {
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
