package shim

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// errLeaseOver: nobody may renew what has run out, because a replacement may run.
var errLeaseOver = errors.New("the pod's fencing lease has expired")

// lease is until when the pod may run. The kernel keeps the time: at its end it kills
// this process, also one that is stopped, and with it the pod's PID namespace (see
// sharePID). So no program needs to run for the pod to end.
//
// Its clock is CLOCK_BOOTTIME: it goes on while the machine sleeps, and nobody can set it.
type lease struct {
	mu    sync.Mutex
	timer int32 // of timer_create(2)
	until time.Duration
}

// sigevent is the kernel's struct sigevent.
type sigevent struct {
	_      uint64
	signal int32
	_      [13]int32 // SIGEV_SIGNAL, and nothing else
}

// newLease ends this process at that time, unless it is renewed before.
func newLease(until time.Duration) (*lease, error) {
	l := &lease{until: until}
	event := &sigevent{signal: int32(unix.SIGKILL)}
	_, _, errno := unix.Syscall(unix.SYS_TIMER_CREATE, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(event)), uintptr(unsafe.Pointer(&l.timer)))
	if errno != 0 {
		return nil, fmt.Errorf("lease: %w", os.NewSyscallError("timer_create", errno))
	}
	return l, l.set()
}

// renew lets the pod run for longer; it never shortens its time.
func (l *lease) renew(until time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		return fmt.Errorf("lease: %w", err)
	}
	if time.Duration(now.Nano()) >= l.until {
		return errLeaseOver // the kernel is about to kill this process
	}
	if until <= l.until {
		return nil
	}
	l.until = until
	return l.set()
}

func (l *lease) set() error {
	at := &struct{ interval, value unix.Timespec }{value: unix.NsecToTimespec(int64(l.until))}
	const absolute = 1 // TIMER_ABSTIME
	_, _, errno := unix.Syscall6(unix.SYS_TIMER_SETTIME, uintptr(l.timer), absolute, uintptr(unsafe.Pointer(at)), 0, 0, 0)
	if errno != 0 {
		return fmt.Errorf("lease: %w", os.NewSyscallError("timer_settime", errno))
	}
	return nil
}
