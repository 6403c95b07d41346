package runtime

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"
	"sync"

	"github.com/shepherd-project/shepherd/agent/runtime/shim"
)

// Stats reads the counters of a running container.
func (r *Runtime) Stats(_ context.Context, podUID, container string) (Stats, error) {
	p, err := r.get(podUID)
	if err != nil {
		return Stats{}, err
	}
	c, err := p.runningContainer(container)
	if err != nil {
		return Stats{}, err
	}
	return p.attemptGroup(container, c.Attempt).Stats()
}

// Running is nil if the container runs. Otherwise it is ErrNotFound, ErrNotRunning
// or ErrPodDead.
func (r *Runtime) Running(podUID, container string) error {
	p, err := r.get(podUID)
	if err != nil {
		return err
	}
	_, err = p.runningContainer(container)
	return err
}

func (p *pod) runningContainer(name string) (containerState, error) {
	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	c := p.containers[name]
	switch {
	case c == nil:
		return containerState{}, fmt.Errorf("container %s: %w", name, ErrNotFound)
	case c.State != shim.Running || len(p.shims) == 0:
		return containerState{}, fmt.Errorf("container %s: %w", name, ErrNotRunning)
	}
	return *c, nil
}

// maxStarts is how many commands may be on their way into one pod. A start takes
// milliseconds, but as long as it likes if the kernel or the container holds it up.
const maxStarts = 16

// Exec runs a process in a running container and returns its exit code
// (128+signal when a signal ended it). The process has what its container has,
// and is killed when ctx ends. Stdin is read until its end or the process's.
//
// Exec returns when nothing is left of the process. That can be long after the end
// of ctx, if it does not die or hangs in its start.
func (r *Runtime) Exec(ctx context.Context, podUID, container string, e ExecConfig) (int, error) {
	p, err := r.get(podUID)
	if err != nil {
		return 0, err
	}
	c, err := p.runningContainer(container)
	if err != nil {
		return 0, err
	}
	spec, err := p.execSpec(container, c.Attempt, &e)
	if err != nil {
		return 0, err
	}
	l, err := p.execShim(ctx, &e)
	if err != nil {
		return 0, err
	}
	if l != c.link {
		spec.Target = p.execTarget(&c)
	}
	select {
	case p.starts <- struct{}{}:
	case <-ctx.Done():
		return 0, fmt.Errorf("exec in %s: %d other commands are still being started in its pod: %w", container, maxStarts, ctx.Err())
	}
	started := sync.OnceFunc(func() { <-p.starts })
	defer started()
	conn, err := dialShim(ctx, l.dir)
	if err != nil {
		return 0, err
	}
	defer hangUp(conn)
	defer context.AfterFunc(ctx, func() { _ = conn.CloseWrite() })() // the shim sees it, or has gone
	code := 0
	if err = request(conn, shim.TypeExec, spec); err == nil {
		started()
		code, err = runStreams(conn, &e)
	}
	if ctx.Err() != nil {
		err = ctx.Err()
		r.mu.Lock()
		p.timedOut = p.timedOut || e.Reap && errors.Is(context.Cause(ctx), context.DeadlineExceeded)
		r.mu.Unlock()
	}
	if err != nil {
		return 0, fmt.Errorf("exec in %s: %w", container, err)
	}
	return code, nil
}

// hangUp gives a process up, and waits for the shim to close the connection: it
// does when the process has gone.
func hangUp(conn *net.UnixConn) {
	_ = conn.CloseWrite() // an error means that the shim has closed it
	_, _ = io.Copy(io.Discard, conn)
	_ = conn.Close()
}

// execTarget names a running container to a shim that may not know it.
func (p *pod) execTarget(c *containerState) *shim.ExecTarget {
	return &shim.ExecTarget{PID: c.PID, Cgroup: p.attemptGroup(c.Name, c.Attempt), StartTimeout: p.r.cfg.StartTimeout}
}

// drainGeneration is the first one of shims that keep the end of the output for a slow reader.
const drainGeneration = 3

// awaitGeneration is the first one of shims that know AwaitOutput.
const awaitGeneration = 5

// reapGeneration is the first one of shims that know Reap.
const reapGeneration = 6

// execShim returns the shim that brings processes into the pod's containers.
func (p *pod) execShim(ctx context.Context, e *ExecConfig) (*link, error) {
	needed := shim.EntryGeneration
	p.r.mu.Lock()
	timedOut := p.timedOut
	p.r.mu.Unlock()
	if e.Reap && timedOut {
		needed = reapGeneration
	} else if e.AwaitOutput {
		needed = awaitGeneration
	} else if e.Resize != nil { // a remote client; probes and hooks read at once, and are not worth a second shim
		needed = drainGeneration
	}
	if l, err := p.alive(); err != nil || l.generation >= needed {
		return l, err
	}
	if err := p.take(ctx); err != nil {
		return nil, err
	}
	defer p.release()
	return p.newest(ctx)
}

// execSpec is what the container's own process got, with another command.
func (p *pod) execSpec(container string, attempt int, e *ExecConfig) (*shim.ExecSpec, error) {
	if len(e.Args) == 0 || e.Args[0] == "" {
		return nil, fmt.Errorf("%w: no command", ErrInvalid)
	}
	for _, s := range append(append([]string{}, e.Args...), e.Env...) {
		if strings.IndexByte(s, 0) >= 0 {
			return nil, fmt.Errorf("%w: NUL byte in %q", ErrInvalid, s)
		}
	}
	var rec containerRecord
	if err := shim.ReadRecord(filepath.Join(p.r.attemptDir(p.uid(), container, attempt), containerFile), &rec); err != nil {
		return nil, err
	}
	c := rec.Config
	c.Args, c.TTY = e.Args, e.TTY
	c.Env = append(c.Env, e.Env...)
	if e.Cwd != "" {
		c.Cwd = e.Cwd
	}
	if e.User != "" {
		c.User = e.User
	}
	process, err := p.processSpec(&c)
	if err != nil {
		return nil, err
	}
	return &shim.ExecSpec{Container: container, Process: process, Stdin: e.Stdin != nil, AwaitOutput: e.AwaitOutput, Reap: e.Reap}, nil
}

// request asks a shim for a process's streams.
func request(conn net.Conn, t shim.Type, spec any) error {
	if err := shim.WriteJSON(conn, t, 1, spec); err != nil {
		return err
	}
	f, err := shim.ReadFrame(conn)
	if err != nil {
		return err
	}
	var reply shim.Reply
	if err := f.Decode(&reply); err != nil {
		return err
	}
	if reply.Error != nil {
		return shimError(reply.Error)
	}
	return nil
}

// runStreams moves the bytes of a process until it has ended, and returns its exit code.
func runStreams(conn *net.UnixConn, e *ExecConfig) (int, error) {
	var wmu sync.Mutex
	write := func(f shim.Frame) error {
		wmu.Lock()
		defer wmu.Unlock()
		return shim.WriteFrame(conn, f)
	}
	done := make(chan struct{})
	defer close(done)
	// Both end when the connection or its source does; a Stdin that blocks is
	// its owner's to close.
	if e.Stdin != nil {
		go func() {
			if sendStdin(write, e.Stdin) != nil {
				_ = conn.CloseWrite() // the shim ends the process, which must not take a part of its input for all
			}
		}()
	}
	if e.Resize != nil {
		go sendSizes(conn, &wmu, e.Resize, done)
	}
	return receiveOutput(conn, e)
}

// sendStdin returns an error if the input broke off.
func sendStdin(write func(shim.Frame) error, in io.Reader) error {
	buf := make([]byte, 32<<10)
	for {
		n, err := in.Read(buf)
		if n > 0 && write(shim.Frame{Type: shim.TypeStdin, Payload: buf[:n]}) != nil {
			return nil
		}
		if err == io.EOF {
			_ = write(shim.Frame{Type: shim.TypeCloseStdin}) // the reader of output sees a lost connection
			return nil
		}
		if err != nil {
			return err
		}
	}
}

func sendSizes(conn net.Conn, wmu *sync.Mutex, sizes <-chan Winsize, done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case s, ok := <-sizes:
			if !ok {
				return
			}
			wmu.Lock()
			err := shim.WriteJSON(conn, shim.TypeResize, 0, s)
			wmu.Unlock()
			if err != nil {
				return
			}
		}
	}
}

func receiveOutput(conn net.Conn, e *ExecConfig) (int, error) {
	for {
		f, err := shim.ReadFrame(conn)
		if err != nil {
			return 0, fmt.Errorf("lost the pod's shim, so the output is incomplete: %w", err)
		}
		var to io.Writer
		switch f.Type {
		case shim.TypeStdout:
			to = e.Stdout
		case shim.TypeStderr:
			to = e.Stderr
		case shim.TypeExecExit:
			var x shim.ExecExit
			err := f.Decode(&x)
			if err == nil && x.Error != "" {
				err = errors.New(x.Error)
			}
			return x.Code, err
		}
		if to != nil {
			if _, err := to.Write(f.Payload); err != nil {
				return 0, err
			}
		}
	}
}
