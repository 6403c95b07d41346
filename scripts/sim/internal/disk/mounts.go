package disk

import (
	"fmt"
	"os"
	"path"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/rt"
)

const (
	mountTable = "/proc/thread-self/mountinfo"
	// rootMount is the table's first line, and rootID its ID. It holds every file.
	rootMount, rootID = "1 0 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n", 1
)

// handleMount lists bind mounts in the mount table, where an agent looks for its volumes. No mount
// changes what a path shows.
func (d *Disk) handleMount(c *rt.Call) syscall.Errno {
	switch {
	case c.Trap == unix.SYS_UMOUNT2:
		target := path.Clean(unix.BytePtrToString((*byte)(c.Pointer(0))))
		d.binds = slices.DeleteFunc(d.binds, func(point string) bool { return point == target })
	case c.Args[3]&(unix.MS_BIND|unix.MS_REMOUNT) == unix.MS_BIND:
		d.binds = append(d.binds, path.Clean(unix.BytePtrToString((*byte)(c.Pointer(1)))))
	default:
		return 0
	}
	table := []byte(rootMount)
	for i, point := range d.binds {
		table = fmt.Appendf(table, "%d %d 8:1 / %s rw - ext4 /dev/sda1 rw\n", rootID+1+i, rootID, point)
	}
	defer rt.Process{}.Enter().Enter()
	if os.WriteFile(d.Path(mountTable), table, 0o600) != nil {
		return unix.EIO
	}
	return 0
}
