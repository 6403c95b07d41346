package disk

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/rt"
)

const (
	mountTable = "/proc/thread-self/mountinfo"
	// rootMount is the table's first line, and rootID its ID. It holds every file.
	rootMount, rootID = "1 0 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n", 1
)

type bind struct{ source, target string }

// SourceOf returns the source of the first bind mount whose target has a part, or "". A process may call it.
func (d *Disk) SourceOf(part string) string {
	for _, b := range d.binds {
		if strings.Contains(b.target, part) {
			return b.source
		}
	}
	return ""
}

// handleMount lists bind mounts in the mount table, where an agent looks for its volumes. No mount
// changes what a path shows.
func (d *Disk) handleMount(c *rt.Call) syscall.Errno {
	switch {
	case c.Trap == unix.SYS_UMOUNT2:
		target := path.Clean(unix.BytePtrToString((*byte)(c.Pointer(0))))
		d.binds = slices.DeleteFunc(d.binds, func(b bind) bool { return b.target == target })
	case c.Args[3]&(unix.MS_BIND|unix.MS_REMOUNT) == unix.MS_BIND:
		d.binds = append(d.binds, bind{unix.BytePtrToString((*byte)(c.Pointer(0))), path.Clean(unix.BytePtrToString((*byte)(c.Pointer(1))))})
	default:
		return 0
	}
	table := []byte(rootMount)
	for i, b := range d.binds {
		table = fmt.Appendf(table, "%d %d 8:1 / %s rw - ext4 /dev/sda1 rw\n", rootID+1+i, rootID, b.target)
	}
	defer rt.Process{}.Enter().Enter()
	if os.WriteFile(d.Path(mountTable), table, 0o600) != nil {
		return unix.EIO
	}
	return 0
}
