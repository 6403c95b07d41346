package disk

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/rt"
)

// attribute names an extended attribute. It stays with its path, and is durable at once: a server's
// watermark then shows every committed entry that a power cut takes from the log.
type attribute struct{ path, name string }

func (d *Disk) handleAttribute(c *rt.Call) (uintptr, syscall.Errno) {
	key := attribute{d.Resolve(unix.BytePtrToString((*byte)(c.Pointer(0)))), unix.BytePtrToString((*byte)(c.Pointer(1)))}
	buffer := unsafe.Slice((*byte)(c.Pointer(2)), c.Args[3])
	if c.Trap == unix.SYS_SETXATTR {
		d.attributes[key] = string(buffer)
		return 0, 0
	}
	value, ok := d.attributes[key]
	if !ok {
		return 0, unix.ENODATA
	}
	return uintptr(copy(buffer, value)), 0
}
