package tree

import (
	"context"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// Visitor is told what Walk finds. An error of either function ends the walk.
type Visitor struct {
	// Dir gets each open directory before its entries are read.
	Dir func(dir *os.File) error
	// Entry gets each entry of any kind.
	Entry func(st *unix.Stat_t) error
}

// Walk visits what is below path, which may change meanwhile. It leaves out what is mounted below path.
func Walk(ctx context.Context, path string, v Visitor) error {
	top, err := os.Open(path + "/.")
	if err != nil {
		return err
	}
	defer top.Close()
	return v.walk(ctx, top, 1)
}

func (v Visitor) walk(ctx context.Context, dir *os.File, depth int) error {
	if depth > measureDepth {
		return ErrTooDeep
	}
	if err := v.Dir(dir); err != nil {
		return err
	}
	for ctx.Err() == nil {
		names, err := dir.Readdirnames(batch)
		if errors.Is(err, io.EOF) || errors.Is(err, unix.ENOENT) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, name := range names {
			if err := v.visit(ctx, dir, name, depth); err != nil && !hasChanged(err) {
				return err
			}
		}
	}
	return ctx.Err()
}

func (v Visitor) visit(ctx context.Context, dir *os.File, name string, depth int) error {
	var st unix.Stat_t
	if err := lstat(dir, name, &st); err != nil {
		return err
	}
	if err := v.Entry(&st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return err
	}
	sub, err := openDir(dir, name)
	if err != nil {
		return err
	}
	defer sub.Close()
	return v.walk(ctx, sub, depth+1)
}

// hasChanged reports whether an entry is gone, has been replaced, or is a mount point.
func hasChanged(err error) bool {
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) || errors.Is(err, unix.EXDEV)
}
