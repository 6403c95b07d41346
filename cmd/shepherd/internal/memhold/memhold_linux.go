// Package memhold makes the sockets of a process close as soon as it dies, whatever its size.
//
// Linux frees the memory of a dying process before it closes its files. Peers therefore learn of
// a large server's death late. Memory is only freed by its last user, so this package starts a
// second process in the same address space (CLONE_VM): the holder. The server's exit then skips
// that work, and the holder does it when the sockets are closed.
//
// The holder has one descriptor, a socket to its parent, and exits when that closes. It blocks all
// signals and has no stack, so it cannot run Go code. It only makes a list of system calls.
package memhold

import (
	"errors"
	"fmt"
	"math"
	"os"
	"runtime"
	"sync"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Name is the holder's process name. It does not contain the program's name, so that pgrep and
// killall find only the server.
const Name = "memory-holder"

// call is a system call. The assembly code knows this layout.
type call struct{ number, a1, a2, a3 uintptr }

// shared is the memory that the holder uses. It is global, so it is never moved or freed.
var shared struct {
	sync.Mutex // held while a holder exists
	calls      [8]call
	name       [16]byte
	message    byte
}

// Start starts the holder, and returns a function that ends it and waits for it.
// After an error there is no holder. A process has at most one.
func Start() (stop func() error, err error) {
	if !shared.TryLock() {
		return nil, errors.New("this process has a memory holder already")
	}
	defer func() {
		if err != nil {
			shared.Unlock()
		}
	}()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("socketpair: %w", err)
	}
	ours := os.NewFile(uintptr(fds[0]), Name)
	pid, err := spawn(fds[1])
	if err = errors.Join(err, unix.Close(fds[1])); pid == 0 {
		return nil, errors.Join(err, ours.Close())
	}
	if _, notReady := ours.Read(make([]byte, 1)); err != nil || notReady != nil {
		status, endErr := end(pid)
		if status.Exited() {
			notReady = syscall.Errno(status.ExitStatus())
		}
		return nil, errors.Join(fmt.Errorf("prepare %s: %w", Name, errors.Join(err, notReady)), endErr, ours.Close())
	}
	return sync.OnceValue(func() error {
		defer shared.Unlock()
		_, err := end(pid)
		return errors.Join(err, ours.Close())
	}), nil
}

// spawn creates the holder with its end of the socket pair.
func spawn(socket int) (pid int, err error) {
	copy(shared.name[:], Name)
	name, message := uintptr(unsafe.Pointer(&shared.name)), uintptr(unsafe.Pointer(&shared.message))
	shared.calls = [...]call{
		{unix.SYS_DUP3, uintptr(socket), 0, 0},
		{unix.SYS_CLOSE_RANGE, 1, math.MaxUint32, 0},
		{unix.SYS_SETPGID, 0, 0, 0}, // a kill of the server's process group must spare it
		{unix.SYS_PRCTL, unix.PR_SET_NAME, name, 0},
		{unix.SYS_PRCTL, unix.PR_SET_PDEATHSIG, uintptr(unix.SIGCONT), 0}, // in case somebody has stopped it
		{unix.SYS_WRITE, 0, message, 1},                                   // it is ready
		{unix.SYS_READ, 0, message, 1},                                    // returns when the parent exits or calls exec
		{unix.SYS_EXIT, 0, 0, 0},
	}
	// The holder inherits this thread's signal mask. Go's handlers must never run in it.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	all, before := unix.Sigset_t{}, unix.Sigset_t{}
	for i := range all.Val {
		all.Val[i] = ^all.Val[i]
	}
	if err := unix.PthreadSigmask(unix.SIG_SETMASK, &all, &before); err != nil {
		return 0, fmt.Errorf("block signals: %w", err)
	}
	result := clone(&shared.calls[0])
	if result < 0 {
		err = fmt.Errorf("clone: %w", syscall.Errno(-result))
	}
	return max(result, 0), errors.Join(err, unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil))
}

// end kills the holder and reaps it. Nothing else reaps it, so its PID is never another process's.
func end(pid int) (status unix.WaitStatus, err error) {
	if err := unix.Kill(pid, unix.SIGKILL); err != nil {
		return 0, fmt.Errorf("kill %s: %w", Name, err)
	}
	for err = unix.EINTR; err == unix.EINTR; {
		_, err = unix.Wait4(pid, &status, unix.WALL, nil)
	}
	return status, os.NewSyscallError("wait4", err)
}
