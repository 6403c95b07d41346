package shim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"golang.org/x/sys/unix"
)

// entry is the way of one process into a container. There is no other one.
type entry struct {
	children *children
	build    func(conn line) error // prepares it on a thread of the shim; nil: a stage does
	stage    string
	flags    uintptr    // namespaces that the stage is made with
	streams  [3]uintptr // descriptors 0 to 2; they stay the caller's
	target   int        // pidfd of a process whose namespaces to enter; -1: none
	group    cgroup.Group
	timeout  time.Duration
	terminal func(fd int) // takes the other side of a terminal
	hooks    *hookRunner  // nil for an exec

	setupProcess *child // the stage
	guest        *child // the process in the container, once it has executed
	user         *User  // who that is
}

// enter returns when the program was executed, or with the reason why not. After
// an error the caller calls abort.
func (e *entry) enter(spec any) error {
	conn, theirs, err := socketpair()
	if err != nil {
		return err
	}
	defer conn.Close()
	defer e.children.expect()()
	deadline := time.Now().Add(e.timeout)
	if err := conn.f.SetDeadline(deadline); err != nil {
		return errors.Join(fmt.Errorf("set deadline: %w", err), unix.Close(theirs))
	}
	if e.build != nil {
		err = e.startThread(theirs)
	} else if err = e.start(theirs); err == nil {
		if err := WriteJSON(conn, TypeInit, 0, spec); err != nil {
			return e.died(err)
		}
	}
	if err != nil {
		return err
	}
	return e.await(conn, deadline)
}

// startThread prepares the way on a thread with a file system, a mount namespace and
// descriptors of its own, which end with it. That saves the time of a stage, but a
// process that is forked there has a copy of the shim's memory until it executes: it
// must be alone in its PID namespace. It closes conn.
//
// An os.File that such a thread opens it must close as well: its finalizer would
// close another file, that of the shim with the same number.
func (e *entry) startThread(conn int) error {
	defer unix.Close(conn)
	apart := make(chan error)
	go func() {
		runtime.LockOSThread() // for good: the thread ends with this function
		if err := unix.Unshare(unix.CLONE_FS | unix.CLONE_FILES | unix.CLONE_NEWNS); err != nil {
			apart <- fmt.Errorf("isolate a thread: %w", err)
			return
		}
		apart <- nil
		l := line(conn)
		if err := e.prepare(l); err != nil {
			l.fail(err)
		}
		unix.Close(conn)
	}()
	return <-apart
}

func (e *entry) prepare(conn line) (err error) {
	defer func() {
		if r := recover(); r != nil { // the other containers of the pod need this process
			err = fmt.Errorf("panic: %v", r)
		}
	}()
	for fd, stream := range e.streams {
		if err := unix.Dup3(int(stream), fd, 0); err != nil {
			return fmt.Errorf("hand over streams: %w", err)
		}
	}
	return e.build(conn)
}

// start runs the stage in the container's cgroup. It closes conn.
func (e *entry) start(conn int) error {
	defer unix.Close(conn)
	s := stage{name: e.stage, files: append(e.streams[:], uintptr(conn)), flags: e.flags, cgroup: -1}
	if e.target >= 0 {
		s.files = append(s.files, uintptr(e.target))
	}
	if dir := e.group.Unified; dir != "" {
		var err error
		if s.cgroup, err = unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0); err != nil {
			return &os.PathError{Op: "open cgroup", Path: dir, Err: err}
		}
		defer unix.Close(s.cgroup)
	}
	var err error
	if e.setupProcess, err = e.children.start(s); err != nil {
		return err
	}
	if e.group.Unified == "" {
		return e.group.Join(e.setupProcess.pid)
	}
	return nil
}

func (e *entry) await(conn *sock, deadline time.Time) error {
	for {
		f, err := ReadFrame(conn)
		if err != nil {
			return e.died(err)
		}
		switch {
		case f.Type == TypeTerminal:
			e.terminal(conn.takeFD())
		case f.Type == typeListener:
			go socketBroker(conn.takeFD()).serve()
		case f.Type == typeHooks && e.hooks != nil:
			var thread int
			if err := f.Decode(&thread); err != nil {
				return err
			}
			if err := e.hooks.beforeStart(thread, deadline); err != nil {
				return err
			}
			if err := WriteFrame(conn, Frame{Type: typeHooks}); err != nil {
				return e.died(err)
			}
		case f.Type == TypeBorn && len(f.Payload) >= 4:
			e.user = decodeUser(f.Payload[4:])
			e.guest = e.children.adopt(int(binary.BigEndian.Uint32(f.Payload)))
			return nil
		default:
			return failure(f)
		}
	}
}

func failure(f Frame) error {
	se := &StepError{Step: "start"}
	if f.Type != TypeFailed {
		se.Message = fmt.Sprintf("unexpected frame type %d", f.Type)
	} else if err := f.Decode(se); err != nil {
		return err
	}
	return se
}

// died explains the loss of a stage: err is what its socket said.
func (e *entry) died(err error) error {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return step("start", errors.New("timed out"))
	}
	if e.setupProcess == nil {
		return step("start", fmt.Errorf("lost the container setup process: %w", err))
	}
	select {
	case ws := <-e.setupProcess.done:
		e.setupProcess.done <- ws // for abort
		msg := fmt.Sprintf("the container setup process exited with %d", ws.ExitStatus())
		if ws.Signaled() {
			msg = fmt.Sprintf("the container setup process was killed by signal %d", int(ws.Signal()))
		}
		if n, err := e.group.OOMKills(); err == nil && n > 0 {
			msg += ": the memory limit is too small to start a container"
		}
		return step("start", errors.New(msg))
	case <-time.After(killTimeout):
		return step("start", fmt.Errorf("lost the container setup process: %w", err))
	}
}

// abort kills what came of the entry and waits until it is gone. It returns what
// does not die for long.
func (e *entry) abort() (left []*child) {
	for _, c := range []*child{e.setupProcess, e.guest} {
		if c == nil {
			continue
		}
		if _, err := e.children.signal(c.pid, unix.SIGKILL); err != nil {
			fmt.Fprintf(os.Stderr, "kill process %d: %v\n", c.pid, err)
		}
		select {
		case <-c.done:
		case <-time.After(killTimeout):
			fmt.Fprintf(os.Stderr, "process %d cannot be killed\n", c.pid)
			left = append(left, c)
		}
	}
	return left
}
