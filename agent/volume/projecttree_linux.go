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
	// spareLink is the name under which a symbolic link is created again.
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
// Sockets, FIFOs and devices stay as they are: they take no space, and a new one would cut off those who have it open.
func joinTree(ctx context.Context, dir *os.File, number uint32) error {
	var top unix.Stat_t
	if err := unix.Fstat(int(dir.Fd()), &top); err != nil {
		return err
	}
	return (&projectWalk{number: number, device: top.Dev}).joinDir(ctx, dir, 1)
}

type projectWalk struct {
	number uint32
	device uint64
}

func (w *projectWalk) joinDir(ctx context.Context, dir *os.File, depth int) error {
	if depth > projectDepth {
		return fmt.Errorf("directories are more than %d levels deep", projectDepth)
	}
	failed := joinProject(dir, w.number, true)
	var links []string // replaced last, because a new entry could be listed again
	for ctx.Err() == nil {
		names, err := dir.Readdirnames(1024)
		if errors.Is(err, io.EOF) || errors.Is(err, unix.ENOENT) {
			break
		}
		if err != nil {
			return err
		}
		for _, name := range names {
			isLink, err := w.joinEntry(ctx, dir, name, depth)
			if isLink && name != spareLink {
				links = append(links, name)
			}
			failed = cmp.Or(failed, unlessGone(err))
		}
	}
	for _, name := range links {
		if err := unlessGone(renewLink(int(dir.Fd()), name)); err != nil && failed == nil {
			failed = fmt.Errorf("project of link %q: %w", name, err)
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

func (w *projectWalk) joinEntry(ctx context.Context, dir *os.File, name string, depth int) (isLink bool, err error) {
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
		return kind == unix.S_IFLNK, nil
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

// renewLink replaces a symbolic link that is outside its directory's project, because no call changes the project of one.
func renewLink(dir int, name string) error {
	if err := unlessGone(unix.Unlinkat(dir, spareLink, 0)); err != nil { // a crash may have left it
		return err
	}
	err := unix.Linkat(dir, name, dir, spareLink, 0)
	if err == nil {
		return unix.Unlinkat(dir, spareLink, 0)
	}
	if !errors.Is(err, unix.EXDEV) {
		return err
	}
	var st unix.Stat_t
	target := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(dir, name, target)
	if err := errors.Join(err, unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW)); err != nil {
		return err
	}
	if err := unix.Symlinkat(string(target[:n]), dir, spareLink); err != nil {
		return err
	}
	at := "/proc/self/fd/" + strconv.Itoa(dir) + "/"
	err = errors.Join(
		unix.Fchownat(dir, spareLink, int(st.Uid), int(st.Gid), unix.AT_SYMLINK_NOFOLLOW),
		copyLinkXattrs(at+name, at+spareLink),
		unix.UtimesNanoAt(dir, spareLink, []unix.Timespec{st.Atim, st.Mtim}, unix.AT_SYMLINK_NOFOLLOW),
	)
	if err != nil {
		return errors.Join(err, unix.Unlinkat(dir, spareLink, 0))
	}
	return unix.Renameat(dir, spareLink, dir, name)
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
