package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// outlive has the kernel end any container before this process, and before the
// shims that it starts, when the machine runs out of memory. Who may not ask for
// that stays as it is.
func outlive() error {
	err := os.WriteFile("/proc/self/oom_score_adj", []byte("-999"), 0)
	if err != nil && !errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("set oom_score_adj: %w", err)
	}
	return nil
}

// limitUnsent keeps the kernel from queuing megabytes for each connection that a listener accepts.
// They would count against the cgroup's limit. Data in flight is not limited.
func limitUnsent(_, _ string, socket syscall.RawConn) (err error) {
	const unsent = 32 << 10 // bytes
	controlErr := socket.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsent)
	})
	if errors.Is(err, unix.ENOPROTOOPT) || errors.Is(err, unix.EOPNOTSUPP) {
		err = nil // a sandbox or Multipath TCP without the option
	}
	return errors.Join(controlErr, err)
}
