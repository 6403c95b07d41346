package mounts

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// markAttribute is an extended attribute of a directory that can be mistaken for a data directory.
// Unlike a file, it leaves a mount point empty. Its value is the directory's inode number, so a
// copy of the attribute marks nothing.
const markAttribute = "user.shepherd.not-data-dir"

func markValue(dir string) ([]byte, error) {
	var stat unix.Stat_t
	err := unix.Stat(dir, &stat)
	return fmt.Append(nil, stat.Ino), os.NewSyscallError("stat", err)
}

// Mark records that the data does not belong in or below dir.
func Mark(dir string) error {
	value, err := markValue(dir)
	if err != nil || Marked(dir) {
		return err
	}
	return os.NewSyscallError("setxattr", unix.Setxattr(dir, markAttribute, value, 0))
}

// unmark undoes Mark.
func unmark(dir string) error {
	return os.NewSyscallError("removexattr", unix.Removexattr(dir, markAttribute))
}

// Marked reports whether dir has a readable mark.
func Marked(dir string) bool {
	have := make([]byte, 32)
	size, err := unix.Getxattr(dir, markAttribute, have)
	if err != nil {
		return false
	}
	want, err := markValue(dir)
	return err == nil && string(have[:size]) == string(want)
}

// beneath calls look with a path of the directory that the mount on point hides. It needs CAP_SYS_ADMIN.
func beneath(point string, look func(bare string) error) error {
	parent, err := unix.OpenTree(unix.AT_FDCWD, filepath.Dir(point), unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC) // without submounts
	if err != nil {
		return &os.PathError{Op: "open_tree", Path: filepath.Dir(point), Err: err}
	}
	defer unix.Close(parent) // nothing is written through it
	return look(fmt.Sprintf("/proc/self/fd/%d/%s", parent, filepath.Base(point)))
}
