package fsprobe

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// childName is the child's first argument. The child is this program, whichever it is.
const childName = "shepherd-fsprobe"

func init() {
	if len(os.Args) != 3 || os.Args[0] != childName {
		return
	}
	// An error is a response too. The parent gets it from its own call.
	if Call(os.Args[1]) == Statfs {
		_ = unix.Statfs(os.Args[2], new(unix.Statfs_t))
	} else {
		_ = unix.Statx(unix.AT_FDCWD, os.Args[2], unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, new(unix.Statx_t))
	}
	os.Exit(0)
}

// Await returns when the file system of an absolute path has responded to a call, or at once if it is no FUSE.
// It also returns if it cannot ask, because that is no reason to refuse the caller's own call.
func Await(path string, call Call) {
	if table, err := mountinfo.GetMounts(nil); err != nil || !crossesFUSE(table, path) {
		return
	}
	child := &exec.Cmd{Path: "/proc/self/exe", Args: []string{childName, string(call), path}, Dir: "/"}
	_ = child.Run()
}

// crossesFUSE follows a path's symbolic links until it meets a FUSE mount, which it does not touch. The root does not
// count, because the program itself depends on it.
func crossesFUSE(table []*mountinfo.Info, path string) bool {
	points := map[string]bool{}
	for _, m := range table {
		if strings.HasPrefix(m.FSType, "fuse") && m.FSType != "fusectl" && m.Mountpoint != "/" {
			points[m.Mountpoint] = true
		}
	}
	const maxLinks = 40 // the kernel's limit
	at, rest := "/", strings.Split(path, "/")
	for links := 0; len(points) > 0 && len(rest) > 0 && links <= maxLinks; {
		next := filepath.Join(at, rest[0])
		rest = rest[1:]
		if points[next] {
			return true
		}
		target, err := os.Readlink(next)
		if err != nil {
			at = next
			continue
		}
		if filepath.IsAbs(target) {
			at = "/"
		}
		rest = append(strings.Split(target, "/"), rest...)
		links++
	}
	return false
}
