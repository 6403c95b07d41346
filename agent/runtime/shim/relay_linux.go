package shim

import (
	"encoding/binary"
	"errors"
	"unsafe"

	"golang.org/x/sys/unix"
)

// relayed reports whether a thread of a Go program cannot take the process's restrictions: only a
// single-threaded process may enter a user namespace, and a Localhost seccomp profile may forbid
// what the Go runtime needs.
func (p *Process) relayed() bool { return p.FirstID != 0 || p.Profile != nil }

const relayFlags = unix.CLONE_PARENT | unix.CLONE_PARENT_SETTID | uintptr(unix.SIGCHLD)

// enterPIDNamespace has the script's process forked into the PID namespace of another process.
func (s *script) enterPIDNamespace(pidfd int, relayed bool) error {
	const what = "enter PID namespace"
	if relayed {
		s.add(what, unix.SYS_SETNS, uintptr(pidfd), unix.CLONE_NEWPID)
		return nil
	}
	return step(what, unix.Setns(pidfd, unix.CLONE_NEWPID))
}

// relay adds the calls of a process outside of the container's PID namespace that restricts
// itself, forks the container's process and exits. The kernel writes the PID to memory that the
// relay shares with this stage, but not with the container.
func (g *program) relay(s *script) (err error) {
	const size = 4
	if s.relayedPID, err = unix.Mmap(-1, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_ANONYMOUS); err != nil {
		return step("fork", err)
	}
	pid := uintptr(unsafe.Pointer(&s.relayedPID[0]))
	s.add("fork", unix.SYS_MADVISE, pid, size, unix.MADV_DONTFORK)
	g.restrict(s)
	s.add("close descriptors", unix.SYS_CLOSE_RANGE, reportFD+1, uintptr(^uint32(0)))
	s.add("fork", unix.SYS_CLONE, relayFlags, 0, pid).last = true
	return nil
}

func (s *script) relayedNumber() (int, error) {
	if pid := binary.NativeEndian.Uint32(s.relayedPID); pid != 0 {
		return int(pid), nil
	}
	return 0, errors.New("the container setup process was killed")
}
