// Package delay gives real programs a slow disk or a long network, for tests and benchmarks. It needs no
// device mapper and no netem, and changes nothing in the programs.
package delay

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// sleep waits on a timerfd. Go's own timers can be a millisecond late, which is as long as a fast disk's sync.
func sleep(d time.Duration) error {
	if d <= 0 {
		return nil
	}
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("timerfd_create", err)
	}
	timer := os.NewFile(uintptr(fd), "timer")
	err = unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(d.Nanoseconds())}, nil)
	if err == nil {
		_, err = timer.Read(make([]byte, 8))
	}
	return errors.Join(err, timer.Close())
}
