package delay

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Disk delays each fsync and fdatasync of the programs that it has wrapped, by seccomp_unotify(2). The real
// call follows the delay. Syncs that run at the same time do not wait for each other. It is safe for concurrent use.
type Disk struct {
	self   string
	ours   *net.UnixConn // receives a listener from each wrapper
	theirs *os.File
	delay  atomic.Int64

	serving sync.WaitGroup
	failure firstError
}

// The kernel's structs seccomp_notif and seccomp_notif_resp.
type (
	notification struct {
		id uint64
		_  [72]byte
	}
	response struct {
		id    uint64
		_     [12]byte
		flags uint32
	}
)

// NewDisk returns a disk without a delay.
func NewDisk() (*Disk, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socketpair", err)
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "listeners"), os.NewFile(uintptr(pair[1]), "listeners")
	defer ours.Close() // conn has a descriptor of its own
	conn, err := net.FileConn(ours)
	if err != nil {
		return nil, errors.Join(err, theirs.Close())
	}
	d := &Disk{self: self, ours: conn.(*net.UnixConn), theirs: theirs}
	d.serving.Go(func() { d.failure.keep(d.accept()) })
	return d, nil
}

// SetDelay applies to the syncs that begin from now on.
func (d *Disk) SetDelay(delay time.Duration) { d.delay.Store(int64(delay)) }

// Wrap changes a command so that its syncs are delayed. The process ID is still that of the program.
func (d *Disk) Wrap(cmd *exec.Cmd) {
	const firstExtraFile = 3
	cmd.Env = append(cmd.Environ(), fmt.Sprintf("%s=%d:%s", asWrapper, firstExtraFile+len(cmd.ExtraFiles), cmd.Path))
	cmd.ExtraFiles = append(cmd.ExtraFiles, d.theirs)
	cmd.Path = d.self
}

// Close waits until all wrapped programs have ended. It returns the first error of the disk.
func (d *Disk) Close() error {
	err := d.theirs.Close()
	d.serving.Wait()
	return errors.Join(err, d.ours.Close(), d.failure.get())
}

// accept serves the listener of each program that starts, until the disk is closed.
func (d *Disk) accept() error {
	control := make([]byte, unix.CmsgSpace(4))
	for {
		_, size, _, _, err := d.ours.ReadMsgUnix(make([]byte, 1), control)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		messages, err := unix.ParseSocketControlMessage(control[:size])
		if err != nil || len(messages) != 1 {
			return errors.Join(errors.New("a wrapper has sent no listener"), err)
		}
		fds, err := unix.ParseUnixRights(&messages[0])
		if err != nil {
			return err
		}
		d.serving.Go(func() { d.failure.keep(d.serve(fds[0])) })
	}
}

// serve delays the syncs of one program, until it has ended.
func (d *Disk) serve(listener int) error {
	if err := unix.SetNonblock(listener, true); err != nil { // so that Go's poller takes it
		return errors.Join(err, unix.Close(listener))
	}
	file := os.NewFile(uintptr(listener), "seccomp listener")
	defer file.Close()
	var held sync.WaitGroup
	defer held.Wait()
	for {
		n, err := receive(file)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case errors.Is(err, unix.ENOENT), errors.Is(err, unix.EINTR): // the caller or this thread got a signal
		case err != nil:
			return fmt.Errorf("receive a sync: %w", err)
		default:
			held.Go(func() { d.failure.keep(d.hold(listener, n)) })
		}
	}
}

// receive waits for the next sync. It returns io.EOF when no process has the filter any more.
func receive(listener *os.File) (n notification, err error) {
	raw, err := listener.SyscallConn()
	if err != nil {
		return n, err
	}
	waitErr := raw.Read(func(fd uintptr) (done bool) {
		// The ioctl would block even on a non-blocking descriptor, so poll comes first.
		state := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		_, err = unix.Poll(state, 0)
		switch {
		case err != nil:
		case state[0].Revents&unix.POLLIN != 0:
			err = ioctl(int(fd), unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n))
		case state[0].Revents&unix.POLLHUP != 0:
			err = io.EOF
		case state[0].Revents&unix.POLLERR != 0: // a signal came while poll waited for the filter's lock
			err = unix.EINTR
		default:
			return false
		}
		return true
	})
	return n, errors.Join(err, waitErr)
}

// hold lets a sync continue after the delay.
func (d *Disk) hold(listener int, n notification) error {
	slept := sleep(time.Duration(d.delay.Load()))
	for {
		r := response{id: n.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		switch err := ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&r)); err {
		case nil, unix.ENOENT: // ENOENT: the program was killed meanwhile
			return slept
		case unix.EINTR:
		default:
			return fmt.Errorf("let a sync continue: %w", err)
		}
	}
}

func ioctl(fd int, request uintptr, arg unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), request, uintptr(arg)); errno != 0 {
		return errno
	}
	return nil
}

// firstError keeps the first error of several goroutines.
type firstError struct{ first atomic.Pointer[error] }

func (f *firstError) keep(err error) {
	if err != nil {
		f.first.CompareAndSwap(nil, &err)
	}
}

func (f *firstError) get() error {
	if err := f.first.Load(); err != nil {
		return *err
	}
	return nil
}
