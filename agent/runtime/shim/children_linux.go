package shim

import (
	"os"
	"os/signal"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// children reaps every process whose parent the shim is or, as subreaper,
// becomes, and hands on the ends of those that somebody waits for.
type children struct {
	mu      sync.Mutex // held from fork to registration: no exit is missed, no reused PID is hit
	waiting map[int]chan unix.WaitStatus
	// When a stage starts a process in a container, the shim may have to reap that
	// process before the stage has told its PID. So while any process is
	// starting, the ends of unknown children are kept in early.
	starting int
	early    map[int]unix.WaitStatus
}

func newChildren() *children {
	c := &children{waiting: map[int]chan unix.WaitStatus{}, early: map[int]unix.WaitStatus{}}
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, unix.SIGCHLD)
	go func() {
		for range ended {
			c.reap()
		}
	}()
	return c
}

func (c *children) reap() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		var ws unix.WaitStatus
		pid, err := unix.Wait4(-1, &ws, unix.WNOHANG, nil)
		if err == unix.EINTR {
			continue
		}
		if err != nil || pid <= 0 {
			return
		}
		if ch := c.waiting[pid]; ch != nil {
			delete(c.waiting, pid)
			ch <- ws
		} else if c.starting > 0 {
			c.early[pid] = ws
		}
	}
}

// child is a process whose end somebody waits for.
type child struct {
	pid  int
	done chan unix.WaitStatus // receives once
}

// stage describes one more run of the shim's own binary.
type stage struct {
	name   string
	files  []uintptr // become descriptors 0, 1, ...
	flags  uintptr   // namespaces to make
	cgroup int       // descriptor of a v2 group to start in; -1: the shim's own
}

// start runs a stage.
func (c *children) start(s stage) (*child, error) {
	attr := &syscall.ProcAttr{
		Files: s.files,
		Env:   []string{"GOGC=off", "GOMAXPROCS=1"}, // it lives for milliseconds
		Sys:   &syscall.SysProcAttr{Setsid: true, Cloneflags: s.flags},
	}
	if s.cgroup >= 0 {
		attr.Sys.UseCgroupFD, attr.Sys.CgroupFD = true, s.cgroup
	}
	return c.fork("/proc/self/exe", []string{s.name}, attr)
}

// fork runs a program in the namespaces of this thread.
func (c *children) fork(path string, args []string, attr *syscall.ProcAttr) (*child, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	pid, err := syscall.ForkExec(path, args, attr)
	if err != nil {
		return nil, os.NewSyscallError("fork", err)
	}
	return c.waitLocked(pid), nil
}

func (c *children) waitLocked(pid int) *child {
	ch := make(chan unix.WaitStatus, 1)
	if ws, ended := c.early[pid]; ended {
		delete(c.early, pid)
		ch <- ws
	} else {
		c.waiting[pid] = ch
	}
	return &child{pid: pid, done: ch}
}

// expect announces a fork: a child that ends from now on can still be asked for.
// The function that it returns must be called when nobody will ask any more.
func (c *children) expect() (settle func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.starting++
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.starting--; c.starting == 0 {
			clear(c.early)
		}
	}
}

// adopt returns a child that a stage has forked.
func (c *children) adopt(pid int) *child {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.waitLocked(pid)
}

// signal sends a signal to a child that was not reaped yet; false: it was.
func (c *children) signal(pid int, sig unix.Signal) (bool, error) { return c.send(pid, pid, sig) }

// killGroup ends a child that leads a session, and all others of its process group.
func (c *children) killGroup(leader int) (bool, error) {
	return c.send(leader, -leader, unix.SIGKILL)
}

// send signals the target, which exists for as long as the child is not reaped.
func (c *children) send(child, target int, sig unix.Signal) (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waiting[child] == nil {
		return false, nil
	}
	return true, os.NewSyscallError("kill", unix.Kill(target, sig))
}
