package shim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const killTimeout = 30 * time.Second // for a killed process to be gone

// container is one attempt.
type container struct {
	pod   *pod
	spec  *ContainerSpec
	child *child // its first process
	entry *entry
	hooks *hookRunner
	log   *logFile
	done  chan struct{} // closed when status is final

	copies   sync.WaitGroup
	streams  []*output // what the copies read from
	viewers  viewers
	stdin    *os.File // what attached agents write to; nil: an empty input, or a terminal
	terminal *os.File
	theirs   []int // the container's ends, until it runs
	dropped  int64 // bytes of output that could not be written

	// Guarded by pod.mu.
	status  Status
	stopped bool // told to end before its program ran
}

// start runs an attempt until its program was executed.
func (p *pod) start(spec *ContainerSpec) error {
	spec.FirstID = p.spec.FirstID
	c := &container{pod: p, spec: spec, done: make(chan struct{})}
	c.status = Status{Name: spec.Name, Attempt: spec.Attempt, State: Created}
	previous, err := p.add(c)
	if err != nil {
		return err
	}
	if err := c.launch(); err != nil {
		p.takeBack(c, previous)
		return err
	}
	return nil
}

// launch starts the attempt; on failure everything of it is undone.
func (c *container) launch() (err error) {
	defer func() {
		if err != nil {
			c.abort()
		}
	}()
	if c.log, err = openLog(c.spec.LogPath, c.spec.LogMaxBytes, c.spec.LogMaxFiles); err != nil {
		return err
	}
	// The intent is on record before the image's program can do anything.
	if err := WriteRecord(filepath.Join(c.spec.StateDir, StateName), c.snapshot()); err != nil {
		return err
	}
	if c.hooks, err = newHookRunner(c.spec, c.pod.children); err != nil {
		return err
	}
	if c.entry, err = c.way(); err != nil {
		return err
	}
	defer c.closeStreams()
	if err := c.entry.enter(c.spec); err != nil {
		return err
	}
	c.child = c.entry.guest
	if err := c.hooks.afterStart(c.child.pid); err != nil {
		return err
	}
	stopped := false
	c.pod.update(c, func(s *Status) {
		if stopped = c.stopped; !stopped {
			s.State, s.PID, s.StartedAt, s.User = Running, c.child.pid, time.Now(), c.entry.user
		}
	})
	if stopped {
		return step("start", errors.New("stopped meanwhile"))
	}
	go c.watch()
	return nil
}

// way describes the way of the first process into the container.
func (c *container) way() (*entry, error) {
	e := &entry{
		children: c.pod.children, stage: stageInit, flags: unix.CLONE_NEWNS, target: -1,
		group: c.spec.Cgroup, timeout: c.spec.StartTimeout, hooks: c.hooks,
		terminal: func(fd int) { c.terminal = c.copyStream("stdout", fd) },
	}
	switch c.spec.PIDMode {
	case PIDPrivate:
		e.build = func(conn line) error { return build(conn, c.spec, c.pod.pausePIDFD) }
	case PIDPod:
		e.target, c.spec.ProcFS = c.pod.pausePIDFD, c.pod.procFS
	case PIDContainer:
		var err error
		if e.target, _, err = c.pod.target(&ExecSpec{Target: c.spec.Beside}); err != nil {
			return nil, err
		}
		c.theirs = append(c.theirs, e.target) // until it runs, as the streams
	}
	var err error
	e.streams, err = c.openStreams()
	return e, err
}

// openStreams makes descriptors 0 to 2 of the container and starts the copies
// to its log. A terminal replaces them, and its copy starts when it has come.
func (c *container) openStreams() (files [3]uintptr, err error) {
	null, err := unix.Open("/dev/null", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return files, &os.PathError{Op: "open", Path: "/dev/null", Err: err}
	}
	c.theirs = append(c.theirs, null)
	files = [3]uintptr{uintptr(null), uintptr(null), uintptr(null)}
	if c.spec.TTY {
		return files, nil
	}
	if c.spec.Stdin {
		var pipe [2]int
		if err := unix.Pipe2(pipe[:], unix.O_CLOEXEC); err != nil {
			return files, os.NewSyscallError("pipe", err)
		}
		c.theirs = append(c.theirs, pipe[0])
		files[0] = uintptr(pipe[0])
		if err := unix.SetNonblock(pipe[1], true); err != nil {
			return files, errors.Join(os.NewSyscallError("set nonblocking", err), unix.Close(pipe[1]))
		}
		c.stdin = os.NewFile(uintptr(pipe[1]), "stdin")
	}
	for i, name := range []string{"stdout", "stderr"} {
		var pipe [2]int
		if err := unix.Pipe2(pipe[:], unix.O_CLOEXEC); err != nil {
			return files, os.NewSyscallError("pipe", err)
		}
		c.theirs = append(c.theirs, pipe[1])
		files[1+i] = uintptr(pipe[1])
		c.copyStream(name, pipe[0])
	}
	return files, nil
}

// closeStreams closes this process's copies of the container's descriptors.
func (c *container) closeStreams() {
	for _, fd := range c.theirs {
		unix.Close(fd)
	}
	c.theirs = nil
}

func (c *container) copyStream(name string, fd int) *os.File {
	if err := unix.SetNonblock(fd, true); err != nil {
		fmt.Fprintf(os.Stderr, "log of %s: %v\n", c.spec.Name, err)
	}
	f := os.NewFile(uintptr(fd), name)
	o := &output{f: f}
	c.streams = append(c.streams, o)
	seen := screen{&c.viewers, TypeStdout}
	if name == "stderr" {
		seen.stream = TypeStderr
	}
	c.copies.Go(func() { copyLines(c.log, name, io.TeeReader(o, seen)) })
	return f
}

// abort undoes a failed launch: no process, no copy is left.
func (c *container) abort() {
	c.closeStreams()
	c.kill()
	if c.entry != nil {
		c.entry.abort()
	}
	c.finishHooks()
	c.drain()
	if err := os.Remove(filepath.Join(c.spec.StateDir, StateName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		fmt.Fprintf(os.Stderr, "container %s: %v\n", c.spec.Name, err)
	}
}

// finishHooks runs the poststop hooks. Nobody waits for their errors, so those go to the container's log.
func (c *container) finishHooks() {
	if c.hooks == nil {
		return
	}
	if err := c.hooks.finish(); err != nil {
		copyLines(c.log, "stderr", strings.NewReader("shepherd: "+err.Error()+"\n"))
	}
}

// kill kills all processes of the container.
func (c *container) kill() {
	if pid := c.snapshot().PID; pid > 0 {
		if _, err := c.pod.children.signal(pid, unix.SIGKILL); err != nil {
			fmt.Fprintf(os.Stderr, "container %s: %v\n", c.spec.Name, err)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), killTimeout)
	defer cancel()
	if err := c.spec.Cgroup.Kill(ctx); err != nil {
		fmt.Fprintf(os.Stderr, "container %s: %v\n", c.spec.Name, err)
	}
}

// drain waits for the copies; whoever holds a pipe still is cut off.
func (c *container) drain() {
	c.viewers.end()
	for _, o := range c.streams {
		o.end()
	}
	c.copies.Wait()
	for _, o := range c.streams {
		if err := o.f.Close(); err != nil {
			fmt.Fprintf(os.Stderr, "log of %s: %v\n", c.spec.Name, err)
		}
	}
	if c.stdin != nil {
		_ = c.stdin.Close() // an attached agent may have done so
	}
	if c.log != nil {
		c.dropped = c.log.close()
	}
}

// watch waits for the end of the first process. With it the container has ended: what is
// left of it is killed, and the exit is recorded.
func (c *container) watch() {
	ws := <-c.child.done
	finished := time.Now()
	oom, err := c.spec.Cgroup.OOMKills()
	if err != nil {
		fmt.Fprintf(os.Stderr, "container %s: %v\n", c.spec.Name, err)
	}
	// In a PID namespace of its own the kernel has killed the others already.
	if c.spec.PIDMode != PIDPrivate {
		c.kill()
	}
	c.finishHooks()
	c.drain()
	final := c.snapshot()
	final.State, final.PID, final.FinishedAt, final.OOMKills, final.LogDropped = Exited, 0, finished, oom, c.dropped
	final.ExitCode = ws.ExitStatus()
	if ws.Signaled() {
		final.Signal = int(ws.Signal())
		final.ExitCode = 128 + final.Signal
	}
	switch {
	case final.OOMKilled():
		final.Reason = ReasonOOMKilled
	case final.ExitCode != 0:
		final.Reason = ReasonError
	default:
		final.Reason = ReasonCompleted
	}
	if err := WriteRecord(filepath.Join(c.spec.StateDir, ExitName), final); err != nil {
		fmt.Fprintf(os.Stderr, "container %s: %v\n", c.spec.Name, err)
	}
	c.pod.update(c, func(s *Status) { *s = final })
	close(c.done)
}

func (c *container) snapshot() Status {
	c.pod.mu.Lock()
	defer c.pod.mu.Unlock()
	return c.status
}

// cancel makes a start that is under way fail; false: it is over.
func (c *container) cancel() bool {
	c.pod.mu.Lock()
	defer c.pod.mu.Unlock()
	c.stopped = c.status.State == Created
	return c.stopped
}

// stop ends the container: its stop signal, then, after grace, SIGKILL.
func (c *container) stop(grace time.Duration) error {
	if c.cancel() {
		grace = 0
	}
	if grace > 0 {
		if _, err := c.pod.children.signal(c.child.pid, unix.Signal(c.spec.StopSignal)); err != nil {
			return err
		}
		timer := time.NewTimer(grace)
		defer timer.Stop()
		select {
		case <-c.done:
			return nil
		case <-timer.C:
		}
	}
	select {
	case <-c.done:
		return nil
	default:
		c.kill()
	}
	select {
	case <-c.done:
		return nil
	case <-time.After(killTimeout):
		return fmt.Errorf("container %s: its processes cannot be killed", c.spec.Name)
	}
}
