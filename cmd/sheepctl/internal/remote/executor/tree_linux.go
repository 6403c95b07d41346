package executor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// entry is a file of a tree. A directory has a second entry after its content.
type entry struct {
	Path     string // below the top, which is "."
	Leave    bool   // it is that second entry
	Mode     uint32 // with the type
	UID, GID uint32
	Size     int64  // of a regular file
	Device   uint64 // of a device file
	Target   string // of a symbolic link
	SameAs   string // the path of an earlier hard link
	Modified unix.Timespec
	Xattrs   map[string][]byte
}

func (e *entry) is(kind uint32) bool { return e.Mode&unix.S_IFMT == kind }

func (e *entry) hasContent() bool { return e.is(unix.S_IFREG) && e.SameAs == "" }

// pathAt names a file by its open directory, so that a tree may be deeper than a path can be.
func pathAt(dir *os.File, name string) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), name)
}

// walker visits a tree in the order of its names. It leaves out sockets.
type walker struct {
	visit func(e entry, at string, st *unix.Stat_t) error
	inUse bool                 // files may vanish meanwhile, and are then left out
	links map[[2]uint64]string // the first path of each inode that has several
}

// walk is for a tree that nobody changes, so it fails if a listed file cannot be found.
func walk(ctx context.Context, dir string, visit func(e entry, at string, st *unix.Stat_t) error) error {
	return (&walker{visit: visit}).run(ctx, dir)
}

// run follows a symbolic link only at the top.
func (w *walker) run(ctx context.Context, dir string) error {
	w.links = map[[2]uint64]string{}
	if err := w.walk(ctx, dir+"/.", "."); err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}
	return nil
}

func (w *walker) vanished(err error) bool { return w.inUse && isMissing(err) }

func (w *walker) walk(ctx context.Context, at, name string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	var st unix.Stat_t
	e, err := w.describe(at, name, &st)
	if (w.vanished(err) && name != ".") || e.is(unix.S_IFSOCK) {
		return nil
	}
	if err == nil {
		err = w.visit(e, at, &st)
	}
	if err != nil {
		return fmt.Errorf("%q: %w", name, err)
	}
	if !e.is(unix.S_IFDIR) {
		return nil
	}
	if err := w.descend(ctx, at, name); err != nil {
		return err
	}
	e.Leave = true
	return w.visit(e, at, &st)
}

func (w *walker) describe(at, name string, st *unix.Stat_t) (e entry, err error) {
	if err := unix.Lstat(at, st); err != nil {
		return e, err
	}
	e = entry{Path: name, Mode: st.Mode, UID: st.Uid, GID: st.Gid, Modified: st.Mtim}
	switch st.Mode & unix.S_IFMT {
	case unix.S_IFDIR:
		return e, nil
	case unix.S_IFREG:
		e.Size = st.Size
	case unix.S_IFCHR, unix.S_IFBLK:
		e.Device = st.Rdev
	case unix.S_IFLNK:
		e.Target, err = os.Readlink(at)
	}
	inode := [2]uint64{st.Dev, st.Ino}
	if first, seen := w.links[inode]; seen {
		e.SameAs = first
	} else if st.Nlink > 1 {
		w.links[inode] = name
	}
	return e, err
}

func (w *walker) descend(ctx context.Context, at, name string) error {
	dir, err := os.OpenFile(at, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if w.vanished(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%q: %w", name, err)
	}
	defer dir.Close()
	children, err := dir.Readdirnames(0)
	if err != nil && !w.vanished(err) {
		return fmt.Errorf("%q: %w", name, err)
	}
	slices.Sort(children)
	for _, child := range children {
		if err := w.walk(ctx, pathAt(dir, child), path.Join(name, child)); err != nil {
			return err
		}
	}
	return nil
}

// maxXattr is the kernel's limit for the list of a file's attributes, and for a value.
const maxXattr = 64 << 10

// readXattrs leaves out the SELinux label, which belongs to a machine's policy.
func readXattrs(at string) (map[string][]byte, error) {
	size, err := unix.Llistxattr(at, nil)
	if errors.Is(err, unix.ENOTSUP) {
		return nil, nil
	}
	if err != nil || size == 0 {
		return nil, err
	}
	buffer := make([]byte, maxXattr)
	if size, err = unix.Llistxattr(at, buffer); err != nil {
		return nil, err
	}
	xattrs := map[string][]byte{}
	for name := range strings.SplitSeq(string(buffer[:size]), "\x00") {
		if name == "" || name == "security.selinux" {
			continue
		}
		size, err := unix.Lgetxattr(at, name, buffer)
		if err != nil {
			return nil, fmt.Errorf("attribute %q: %w", name, err)
		}
		xattrs[name] = slices.Clone(buffer[:size])
	}
	return xattrs, nil
}
