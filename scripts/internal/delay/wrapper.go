package delay

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// asWrapper turns a program that links this package into the wrapper of another one. Its value is
// "FD:PATH": the socket that leads to the Disk, and the program to run.
const asWrapper = "SHEPHERD_DELAY_SYNCS"

// init runs on the main thread, so the filter is attached to the thread that calls execve.
func init() {
	socket, program, ok := strings.Cut(os.Getenv(asWrapper), ":")
	if !ok {
		return
	}
	err := execFiltered(socket, program)
	fmt.Fprintf(os.Stderr, "run %s with delayed syncs: %v\n", program, err)
	os.Exit(2)
}

// execFiltered attaches the filter, sends its listener to the Disk, and becomes the program. It returns only an error.
func execFiltered(socket, program string) error {
	fd, err := strconv.Atoi(socket)
	if err != nil {
		return err
	}
	listener, err := attachFilter()
	if err != nil {
		return fmt.Errorf("attach a seccomp filter, which needs Linux 5.19: %w", err)
	}
	if err := unix.Sendmsg(fd, []byte{0}, unix.UnixRights(listener), nil, 0); err != nil {
		return fmt.Errorf("send the filter's listener: %w", err)
	}
	unix.CloseOnExec(fd)
	if err := os.Unsetenv(asWrapper); err != nil {
		return err
	}
	return syscall.Exec(program, os.Args, os.Environ())
}

// attachFilter makes each fsync and fdatasync wait for a response on the listener that it returns.
func attachFilter() (listener int, err error) {
	const load, equal, ret = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ, unix.BPF_RET
	filter := []unix.SockFilter{
		{Code: load}, // the number of the call
		{Code: equal, K: unix.SYS_FSYNC, Jt: 2},
		{Code: equal, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: ret, K: unix.SECCOMP_RET_ALLOW},
		{Code: ret, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	// Without SPEC_ALLOW, some kernels slow the whole program down. Without WAIT_KILLABLE_RECV,
	// each of Go's preemption signals would start the delay again.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, errno
	}
	return int(fd), nil
}
