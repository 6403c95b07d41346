package imageformat

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path"

	"github.com/shepherd-project/shepherd/api/wire/imported"
)

const (
	maxEntries  = 1 << 20
	maxSymlinks = 8 // in a row
)

// Archive is an archive that a client reads. Its files lie one after the other in one temporary file, so neither the
// privileges nor the rules for names on the client's machine matter.
type Archive struct {
	spool   *os.File
	entries map[string]entry
}

// entry is a file in the spool, or a symlink.
type entry struct {
	offset, stored, size int64
	link                 string
}

// OpenArchive reads an archive, plain or compressed. The caller must close it.
func OpenArchive(ctx context.Context, r io.Reader) (*Archive, error) {
	return open(ctx, r, math.MaxInt64)
}

// Inspect is OpenArchive for a caller that reads no layer. It needs no space for large ones.
func Inspect(ctx context.Context, r io.Reader) (*Archive, error) { return open(ctx, r, MaxConfig) }

func open(ctx context.Context, r io.Reader, maxStored int64) (*Archive, error) {
	plain, closePlain, err := Decompress(r)
	if err != nil {
		return nil, err
	}
	defer closePlain()
	spool, err := os.CreateTemp("", "image-")
	if err != nil {
		return nil, fmt.Errorf("%w; name another directory in TMPDIR", err)
	}
	a := &Archive{spool: spool, entries: map[string]entry{}}
	if err := a.fill(tar.NewReader(interruptible{ctx, plain}), maxStored); err != nil {
		return nil, errors.Join(cmp.Or(ctx.Err(), err), a.Close())
	}
	return a, nil
}

type interruptible struct {
	ctx context.Context
	r   io.Reader
}

func (i interruptible) Read(p []byte) (int, error) {
	if err := i.ctx.Err(); err != nil {
		return 0, err
	}
	return i.r.Read(p)
}

func (a *Archive) fill(files *tar.Reader, maxStored int64) error {
	var offset int64
	for n := range maxEntries {
		h, err := files.Next()
		switch {
		case errors.Is(err, io.EOF) && n == 0:
			return fmt.Errorf("%w: it is empty", ErrArchive)
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fmt.Errorf("%w: %w", ErrArchive, err)
		}
		name, e := path.Clean(h.Name), entry{offset: offset, size: h.Size}
		if _, twice := a.entries[name]; twice {
			return fmt.Errorf("%w: it has the entry %.200q twice", ErrArchive, h.Name)
		}
		switch {
		case h.Typeflag == tar.TypeDir, h.Typeflag == tar.TypeXGlobalHeader:
			continue
		case h.Typeflag == tar.TypeSymlink:
			e.link = path.Join(path.Dir(name), h.Linkname)
		case h.Typeflag != tar.TypeReg:
			return fmt.Errorf("%w: entry %.200q: the type %q does not belong in an image archive", ErrArchive, h.Name, h.Typeflag)
		case h.Size <= maxStored:
			e.stored, err = io.Copy(a.spool, files)
		}
		if failed, ok := errors.AsType[*fs.PathError](err); ok && failed.Path == a.spool.Name() {
			return fmt.Errorf("%s cannot take the archive: %w; name another directory in TMPDIR", os.TempDir(), failed.Err)
		}
		if err != nil {
			return fmt.Errorf("%w: entry %.200q: %w", ErrArchive, h.Name, err)
		}
		a.entries[name] = e
		offset += e.stored
	}
	return fmt.Errorf("%w: more than %d entries", ErrArchive, maxEntries)
}

// Open implements Files.
func (a *Archive) Open(name string) (io.ReadCloser, int64, error) {
	e, found := a.entries[name]
	for range maxSymlinks {
		if e.link != "" {
			e, found = a.entries[e.link]
		}
	}
	if !found || e.link != "" {
		return nil, 0, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return io.NopCloser(io.NewSectionReader(a.spool, e.offset, e.stored)), e.size, nil
}

// Close removes the temporary file.
func (a *Archive) Close() error { return errors.Join(a.spool.Close(), os.Remove(a.spool.Name())) }

// Images returns the archive's images as a node with that architecture would choose them.
func (a *Archive) Images(architecture string) (contents []imported.Content, _ error) {
	images, err := Read(a, architecture)
	if err != nil {
		return nil, err
	}
	for _, img := range images {
		content, err := img.Content()
		if err != nil {
			return nil, err
		}
		contents = append(contents, content)
	}
	return contents, nil
}
