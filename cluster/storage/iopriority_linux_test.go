package storage

import (
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

func TestIOPriorityIsRestored(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	priority := func() uintptr {
		p, _, _ := unix.RawSyscall(unix.SYS_IOPRIO_GET, ioprioWhoProcess, 0, 0)
		return p
	}
	if !setIOPriority(ioprioRealTime) || !setIOPriority(0) {
		t.Skip("needs root: the real-time I/O class")
	}
	before := priority()
	restore := raiseIOPriority()
	during := priority()
	restore()
	if during != ioprioRealTime || priority() != before {
		t.Errorf("the priority went from %#x to %#x, and then to %#x", before, during, priority())
	}
}
