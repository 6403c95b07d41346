package shim

import (
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// drainTimeout is how long others may go on writing to the output of a process that has ended.
	drainTimeout = 2 * time.Second
	// pipeCapacity is the most that a pipe or terminal holds by default limits, in bytes.
	pipeCapacity = 1 << 20
)

// output reads a process's nonblocking pipe or terminal. It delivers all that the process wrote,
// however slowly it is read, and ends even if a child of the process keeps the other end open.
type output struct {
	f       *os.File
	expired bool // of the one goroutine that reads, as are left and cut
	left    int  // bytes that may still be buffered since then
	cut     bool // it has ended although a process may write more

	mu              sync.Mutex
	ended, deadline time.Time
}

// end starts the drain timeout: the process has ended.
func (o *output) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ended = time.Now()
	o.deadline = o.ended.Add(drainTimeout)
	_ = o.f.SetReadDeadline(o.deadline) // it fails if the file is closed, and then so does Read
}

// stalled takes the time that the reader waited for its own client out of the drain timeout.
func (o *output) stalled(since time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.ended.IsZero() {
		o.deadline = o.deadline.Add(min(time.Since(since), time.Since(o.ended)))
		_ = o.f.SetReadDeadline(o.deadline) // as in end
	}
}

// Read implements io.Reader.
func (o *output) Read(p []byte) (n int, err error) {
	if !o.expired {
		if n, err = o.f.Read(p); !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
	}
	raw, err := o.f.SyscallConn()
	if err != nil {
		return 0, err
	}
	err = raw.Control(func(fd uintptr) {
		if !o.expired {
			size, _ := unix.FcntlInt(fd, unix.F_GETPIPE_SZ, 0) // a terminal has none
			o.expired, o.left = true, max(size, pipeCapacity)
		}
		var failed error
		n, failed = unix.Read(int(fd), p[:min(len(p), o.left)])
		o.cut = o.left == 0 || errors.Is(failed, unix.EAGAIN)
	})
	if err != nil || n <= 0 {
		return 0, io.EOF
	}
	o.left -= n
	return n, nil
}
