package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// projectDepth limits the walk of joinTree, which holds two descriptors for each level.
	projectDepth = 1000
	// spareLink is the name under which a special file is created again.
	spareLink = ".shepherd-quota-link"
)

// joinProject gives a regular file or a directory to a project. A directory passes that on to its new files.
func joinProject(file *os.File, number uint32, isDir bool) error {
	flags, err := flagsOf(file)
	if err != nil {
		return err
	}
	wanted := *flags
	wanted.project = number
	if isDir {
		wanted.flags |= inheritProject
	}
	if wanted == *flags {
		return nil
	}
	return control(file, setFlags, unsafe.Pointer(&wanted))
}

// joinTree gives a directory and all below it to a project. It goes on after an error, and returns the first.
// It follows no link and enters no other file system, because a pod has made the tree, and may still change it.
//
// No call changes the project of a symbolic link, a socket, a FIFO or a device, so they are created again. While another
// pod uses the tree, sockets and FIFOs stay and count as an error, because a new one would cut off those who have it open.
func joinTree(ctx context.Context, dir *os.File, number uint32, isInUse bool) error {
	var top unix.Stat_t
	if err := unix.Fstat(int(dir.Fd()), &top); err != nil {
		return err
	}
	return (&projectWalk{number: number, device: top.Dev, isInUse: isInUse}).joinDir(ctx, dir, 1)
}

type projectWalk struct {
	number  uint32
	device  uint64
	isInUse bool
}

func (w *projectWalk) joinDir(ctx context.Context, dir *os.File, depth int) error {
	if depth > projectDepth {
		return fmt.Errorf("directories are more than %d levels deep", projectDepth)
	}
	failed := joinProject(dir, w.number, true)
	var special []string // replaced last, because a new entry could be listed again
	for ctx.Err() == nil {
		names, err := dir.Readdirnames(1024)
		if errors.Is(err, io.EOF) || errors.Is(err, unix.ENOENT) {
			break
		}
		if err != nil {
			return err
		}
		for _, name := range names {
			isSpecial, err := w.joinEntry(ctx, dir, name, depth)
			if isSpecial && name != spareLink {
				special = append(special, name)
			}
			failed = cmp.Or(failed, unlessGone(err))
		}
	}
	for _, name := range special {
		if err := unlessGone(w.renew(int(dir.Fd()), name)); err != nil && failed == nil {
			failed = fmt.Errorf("project of %q: %w", name, err)
		}
	}
	return cmp.Or(ctx.Err(), failed)
}

func unlessGone(err error) error {
	if errors.Is(err, unix.ENOENT) {
		return nil
	}
	return err
}

func (w *projectWalk) joinEntry(ctx context.Context, dir *os.File, name string, depth int) (isSpecial bool, err error) {
	handle, err := unix.Openat(int(dir.Fd()), name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return false, &os.PathError{Op: "open", Path: name, Err: err}
	}
	defer unix.Close(handle)
	var st unix.Stat_t
	if err := unix.Fstat(handle, &st); err != nil || st.Dev != w.device {
		return false, err
	}
	kind := st.Mode & unix.S_IFMT
	if kind != unix.S_IFDIR && kind != unix.S_IFREG {
		return true, nil
	}
	fd, err := unix.Open("/proc/self/fd/"+strconv.Itoa(handle), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	if err != nil {
		return false, &os.PathError{Op: "open", Path: name, Err: err}
	}
	file := os.NewFile(uintptr(fd), name)
	defer file.Close()
	if kind == unix.S_IFDIR {
		return false, w.joinDir(ctx, file, depth+1)
	}
	return false, joinProject(file, w.number, false)
}

var errInUse = errors.New("another pod may have it open")

// renew replaces a special file that is outside its directory's project. Only a rename tells that: newer kernels
// link such a file, but do not rename it.
func (w *projectWalk) renew(dir int, name string) error {
	if err := unlessGone(unix.Unlinkat(dir, spareLink, 0)); err != nil { // a crash may have left it
		return err
	}
	var st unix.Stat_t
	if err := unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	if err := tryRename(dir, name); !errors.Is(err, unix.EXDEV) {
		return err
	}
	if kind := st.Mode & unix.S_IFMT; w.isInUse && (kind == unix.S_IFSOCK || kind == unix.S_IFIFO) {
		return errInUse
	}
	if err := createSpare(dir, name, &st); err != nil {
		return err
	}
	at := "/proc/self/fd/" + strconv.Itoa(dir) + "/"
	err := errors.Join(
		unix.Fchownat(dir, spareLink, int(st.Uid), int(st.Gid), unix.AT_SYMLINK_NOFOLLOW),
		chmodSpare(dir, st.Mode),
		copyLinkXattrs(at+name, at+spareLink),
		unix.UtimesNanoAt(dir, spareLink, []unix.Timespec{st.Atim, st.Mtim}, unix.AT_SYMLINK_NOFOLLOW),
	)
	if err != nil {
		return errors.Join(err, unix.Unlinkat(dir, spareLink, 0))
	}
	return unix.Renameat(dir, spareLink, dir, name)
}

// tryRename renames a second name of a file, so that the first one stays.
func tryRename(dir int, name string) error {
	const renamed = spareLink + "-renamed"
	if err := unix.Linkat(dir, name, dir, spareLink, 0); err != nil {
		return err
	}
	err := unix.Renameat(dir, spareLink, dir, renamed)
	return errors.Join(err, unlessGone(unix.Unlinkat(dir, spareLink, 0)), unlessGone(unix.Unlinkat(dir, renamed, 0)))
}

// createSpare creates a special file like the named one, without any permissions.
func createSpare(dir int, name string, like *unix.Stat_t) error {
	switch kind := like.Mode & unix.S_IFMT; kind {
	case unix.S_IFREG, unix.S_IFDIR:
		return errors.New("it was replaced meanwhile")
	case unix.S_IFSOCK, unix.S_IFIFO, unix.S_IFCHR, unix.S_IFBLK:
		return unix.Mknodat(dir, spareLink, kind, int(like.Rdev))
	}
	target := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(dir, name, target)
	if err != nil {
		return err
	}
	return unix.Symlinkat(string(target[:n]), dir, spareLink)
}

// chmodSpare goes through a handle, because a pod may have put a symbolic link under that name.
func chmodSpare(dir int, mode uint32) error {
	if mode&unix.S_IFMT == unix.S_IFLNK {
		return nil
	}
	handle, err := unix.Openat(dir, spareLink, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(handle)
	return unix.Chmod("/proc/self/fd/"+strconv.Itoa(handle), mode&0o777)
}

// copyLinkXattrs keeps such attributes as an SELinux label.
func copyLinkXattrs(from, to string) error {
	buffer := make([]byte, 64<<10) // the kernel's limit for the list, and for a value
	n, err := unix.Llistxattr(from, buffer)
	if err != nil {
		return err
	}
	for _, name := range strings.FieldsFunc(string(buffer[:n]), func(r rune) bool { return r == 0 }) {
		n, err := unix.Lgetxattr(from, name, buffer)
		if err == nil {
			err = unix.Lsetxattr(to, name, buffer[:n], 0)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
