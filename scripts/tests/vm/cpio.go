// Package vm runs the project in a virtual machine with another kernel than this
// one's: most machines have control groups of version 2 alone. It holds a test only,
// and what that needs.
package vm

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// archive writes cpio archives in the format "newc", which the kernel unpacks as its
// first root file system (see its Documentation/driver-api/early-userspace).
type archive struct {
	w     io.Writer
	inode int
}

// entry writes one file, directory or link. A link's data is where it leads.
func (a *archive) entry(name string, mode fs.FileMode, data []byte) error {
	a.inode++
	kind := map[fs.FileMode]uint32{0: syscall.S_IFREG, fs.ModeDir: syscall.S_IFDIR, fs.ModeSymlink: syscall.S_IFLNK}[mode.Type()]
	_, err := fmt.Fprintf(a.w, "070701%08X%08X%08X%08X%08X%08X%08X%08X%08X%08X%08X%08X%08X%s",
		a.inode, kind|uint32(mode.Perm()), 0, 0, 1, 0, len(data), 0, 0, 0, 0, len(name)+1, 0, pad(name+"\x00", 110))
	if err == nil {
		_, err = io.WriteString(a.w, pad(string(data), 0))
	}
	return err
}

// pad fills up to a multiple of four, counted from an offset.
func pad(s string, offset int) string { return s + strings.Repeat("\x00", (4-(offset+len(s))%4)%4) }

// tree writes a directory and all below it as the directory at.
func (a *archive) tree(dir, at string) error {
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		var data []byte
		switch info.Mode().Type() {
		case 0:
			data, err = os.ReadFile(path)
		case fs.ModeSymlink:
			var to string
			to, err = os.Readlink(path)
			data = []byte(to)
		}
		if err != nil {
			return err
		}
		return a.entry(filepath.Join(at, rel), info.Mode(), data)
	})
}

// close ends the archive.
func (a *archive) close() error { return a.entry("TRAILER!!!", 0, nil) }
