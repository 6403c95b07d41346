package shim

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"golang.org/x/sys/unix"
)

// exec runs one process in a container; the connection is its own.
func (p *pod) exec(a *sock, f Frame) {
	var s ExecSpec
	if err := f.Decode(&s); err != nil {
		_ = reply(a, f.ID, err) // the connection ends either way
		return
	}
	s.FirstID = p.spec.FirstID
	x := &execution{pod: p, agent: a, spec: &s}
	err := x.launch()
	if rerr := reply(a, f.ID, err); err != nil || rerr != nil {
		x.abort()
		return
	}
	x.run()
}

// target finds the container that a process is to run in. Its descriptor is the
// caller's to close.
func (p *pod) target(s *ExecSpec) (pidfd int, t ExecTarget, err error) {
	if s.Target != nil {
		t = *s.Target
	} else {
		c, err := p.get(s.Container)
		if err != nil {
			return -1, t, err
		}
		if c.snapshot().State != Running {
			return -1, t, &Error{Code: CodeNotRunning, Message: "container " + s.Container + " is not running"}
		}
		t = ExecTarget{PID: c.child.pid, Cgroup: c.spec.Cgroup, StartTimeout: c.spec.StartTimeout}
	}
	gone := &Error{Code: CodeNotRunning, Message: "container " + s.Container + " has exited"}
	if pidfd, err = unix.PidfdOpen(t.PID, 0); err != nil {
		return -1, t, gone
	}
	// The descriptor pins the process; its cgroup says whether it is the container's.
	if pids, err := t.Cgroup.Procs(); err != nil || !slices.Contains(pids, t.PID) {
		return -1, t, errors.Join(gone, err, unix.Close(pidfd))
	}
	return pidfd, t, nil
}

// execution is one process that an agent runs in a container.
type execution struct {
	pod   *pod
	agent *sock
	spec  *ExecSpec
	entry *entry
	group cgroup.Group // the container's
	ended bool         // and its end was taken

	stdin    *os.File // nil: /dev/null or closed
	terminal *os.File
	outputs  map[Type]*os.File
	theirs   []int // the process's ends, until it runs
}

func (x *execution) launch() error {
	pidfd, target, err := x.pod.target(x.spec)
	if err != nil {
		return err
	}
	defer unix.Close(pidfd)
	x.group = target.Cgroup
	beside, err := x.group.Beside(target.PID)
	if err != nil {
		return step("find the container's cgroup", err)
	}
	x.entry = &entry{
		children: x.pod.children, stage: stageExec, target: pidfd, group: beside, timeout: target.StartTimeout,
		terminal: x.useTerminal,
	}
	defer x.closeStreams()
	if x.entry.streams, err = x.openStreams(); err != nil {
		return err
	}
	return x.entry.enter(x.spec)
}

func (x *execution) useTerminal(fd int) {
	if err := unix.SetNonblock(fd, true); err != nil {
		fmt.Fprintf(os.Stderr, "terminal: %v\n", err)
	}
	x.terminal = os.NewFile(uintptr(fd), "terminal")
	x.stdin = x.terminal
	x.outputs = map[Type]*os.File{TypeStdout: x.terminal}
}

// openStreams makes descriptors 0 to 2; closeStreams closes them here.
func (x *execution) openStreams() (files [3]uintptr, err error) {
	null, err := unix.Open("/dev/null", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return files, &os.PathError{Op: "open", Path: "/dev/null", Err: err}
	}
	x.theirs = append(x.theirs, null)
	files = [3]uintptr{uintptr(null), uintptr(null), uintptr(null)}
	if x.spec.TTY {
		return files, nil
	}
	pipe := func(fd, mine int) (*os.File, error) {
		var fds [2]int
		if err := unix.Pipe2(fds[:], unix.O_CLOEXEC); err != nil {
			return nil, os.NewSyscallError("pipe", err)
		}
		x.theirs = append(x.theirs, fds[1-mine])
		files[fd] = uintptr(fds[1-mine])
		if err := unix.SetNonblock(fds[mine], true); err != nil {
			return nil, os.NewSyscallError("set nonblocking", err)
		}
		return os.NewFile(uintptr(fds[mine]), "pipe"), nil
	}
	if x.spec.Stdin {
		if x.stdin, err = pipe(0, 1); err != nil {
			return files, err
		}
	}
	x.outputs = map[Type]*os.File{}
	for fd, t := range map[int]Type{1: TypeStdout, 2: TypeStderr} {
		if x.outputs[t], err = pipe(fd, 0); err != nil {
			return files, err
		}
	}
	return files, nil
}

func (x *execution) closeStreams() {
	for _, fd := range x.theirs {
		unix.Close(fd)
	}
	x.theirs = nil
}

// abort returns when nothing is left of the process. The end of the connection then
// tells the agent, which else would start one after the other.
func (x *execution) abort() {
	if x.entry != nil && !x.ended {
		if x.entry.guest != nil {
			x.kill()
		}
		for _, c := range x.entry.abort() {
			<-c.done
		}
	}
	for _, f := range x.outputs {
		f.Close()
	}
	if x.stdin != nil && x.stdin != x.terminal {
		x.stdin.Close()
	}
}

const terminalCut = "\r\nshepherd: a background process still has this terminal open; its further output is not shown\r\n"

// run moves bytes until the process has ended. An agent that goes away takes
// its process with it.
func (x *execution) run() {
	defer x.abort()
	// No deadline: if the agent reads slowly, only this one process waits for it.
	if err := x.agent.f.SetWriteDeadline(time.Time{}); err != nil {
		return
	}
	left, copied := make(chan struct{}), make(chan struct{})
	go func() { x.readAgent(); close(left) }()
	var copies sync.WaitGroup
	var outputs []*output
	for t, f := range x.outputs {
		o := &output{f: f}
		outputs = append(outputs, o)
		copies.Go(func() { x.copyOutput(t, o) })
	}
	go func() { copies.Wait(); close(copied) }()
	ws := <-x.entry.guest.done
	x.ended = true
	if x.spec.AwaitOutput && !x.spec.TTY {
		select {
		case <-copied:
		case <-left:
		}
	}
	for _, o := range outputs {
		o.end()
	}
	<-copied
	e := ExecExit{Code: ws.ExitStatus()}
	if ws.Signaled() {
		e.Signal = int(ws.Signal())
		e.Code = 128 + e.Signal
	}
	switch {
	case !x.spec.AwaitOutput || !slices.ContainsFunc(outputs, func(o *output) bool { return o.cut }):
	case x.spec.TTY: // a session must end with its shell, whatever jobs that leaves behind
		_ = WriteFrame(x.agent, Frame{Type: TypeStdout, Payload: []byte(terminalCut)}) // as below
	default:
		e.Error = "the session ended while a background process still had its output open"
	}
	_ = WriteJSON(x.agent, TypeExecExit, 0, e) // an agent that is gone does not ask
}

func (x *execution) copyOutput(t Type, o *output) {
	buf := make([]byte, 32<<10)
	for {
		n, err := o.Read(buf)
		if n > 0 {
			began := time.Now()
			if WriteFrame(x.agent, Frame{Type: t, Payload: buf[:n]}) != nil {
				return
			}
			o.stalled(began)
		}
		if err != nil {
			return
		}
	}
}

// kill ends the process and what it has started: a probe is often a shell script,
// and what outlives its time-out would take the container's processor time from
// the program that was too slow to answer.
func (x *execution) kill() {
	if !x.spec.Reap {
		_, _ = x.pod.children.killGroup(x.entry.guest.pid) // nobody is left to tell
	} else if err := x.pod.children.killDescendants(x.entry.guest.pid, x.group); err != nil {
		fmt.Fprintf(os.Stderr, "exec: %v\n", err)
	}
}

func (x *execution) readAgent() {
	for {
		f, err := ReadFrame(x.agent)
		if err != nil {
			if !errors.Is(err, os.ErrClosed) {
				x.kill()
			}
			return
		}
		switch f.Type {
		case TypeStdin:
			if x.stdin != nil && errors.Is(x.agent.feed(x.stdin, f.Payload), errLeft) { // else its exit will tell
				x.kill()
				return
			}
		case TypeCloseStdin:
			if x.stdin != nil && x.terminal == nil {
				if err := x.stdin.Close(); err != nil {
					fmt.Fprintf(os.Stderr, "exec: %v\n", err)
				}
			}
		case TypeResize:
			var size Winsize
			if x.terminal != nil && f.Decode(&size) == nil {
				if err := setWinsize(int(x.terminal.Fd()), size); err != nil {
					fmt.Fprintf(os.Stderr, "exec: %v\n", err)
				}
			}
		}
	}
}
