package storage

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// See ioprio_set(2).
const (
	ioprioWhoProcess = 1
	ioprioRealTime   = 1<<13 | 7 // the lowest level of the highest class
)

// raiseIOPriority puts the calling goroutine's disk requests ahead of those of pods, until it calls
// restore. The schedulers mq-deadline and BFQ honor that. Only this thread changes, so that snapshots
// and the children of a standalone daemon keep their priority. Without privileges it does nothing.
func raiseIOPriority() (restore func()) {
	runtime.LockOSThread()
	before, _, errno := unix.RawSyscall(unix.SYS_IOPRIO_GET, ioprioWhoProcess, 0, 0)
	if errno != 0 || !setIOPriority(ioprioRealTime) {
		return runtime.UnlockOSThread
	}
	return func() {
		if !setIOPriority(before) {
			setIOPriority(0) // some kernels report the default as a value that they refuse
		}
		runtime.UnlockOSThread()
	}
}

func setIOPriority(priority uintptr) (ok bool) {
	_, _, errno := unix.RawSyscall(unix.SYS_IOPRIO_SET, ioprioWhoProcess, 0, priority)
	return errno == 0
}
