package shim

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"
)

const (
	// maxUnseen is how much of a container's output a viewer may leave unread, in
	// bytes, before the container waits for it; viewerPatience is for how long.
	maxUnseen      = 256 << 10
	viewerPatience = 5 * time.Second
	// soleViewerPatience applies while no other viewer waits. TCP passes a slow reader's progress
	// on in large steps.
	soleViewerPatience = 30 * time.Second
	// maxViewers bounds those of one container: the pod pays for what they leave unread.
	maxViewers = 16
)

// viewers see what a container writes, from the moment on at which they come. One
// that does not read is sent away.
type viewers struct {
	mu    sync.Mutex
	all   map[*viewer]bool
	extra int // bytes beyond maxUnseen; see end
}

// viewer is one of them. Its fields but the channels are guarded by viewers.mu.
type viewer struct {
	unseen []Frame
	size   int
	behind bool          // sent away
	news   chan struct{} // holds a token when there is something to read
	room   chan struct{} // and when something was read
}

func (v *viewers) join() (*viewer, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.all) >= maxViewers {
		return nil, fmt.Errorf("%d clients are attached to the container: detach one and try again", maxViewers)
	}
	if v.all == nil {
		v.all = map[*viewer]bool{}
	}
	one := &viewer{news: make(chan struct{}, 1), room: make(chan struct{}, 1)}
	v.all[one] = true
	return one, nil
}

func (v *viewers) leave(one *viewer) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.all, one)
	wake(one.room)
}

// end makes room for what is left in the pipes, so that no viewer delays the container's exit.
func (v *viewers) end() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.extra = 2 * pipeCapacity
	for one := range v.all {
		wake(one.room)
	}
}

// take returns what one has not seen yet, and whether it was sent away.
func (v *viewers) take(one *viewer) ([]Frame, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	unseen := one.unseen
	one.unseen, one.size = nil, 0
	wake(one.room)
	return unseen, one.behind
}

func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (v *viewers) show(t Type, p []byte) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for one := range maps.Clone(v.all) {
		for v.all[one] && one.size >= maxUnseen+v.extra {
			v.awaitLocked(one)
		}
		if !v.all[one] {
			continue
		}
		one.size += len(p)
		if n := len(one.unseen); n > 0 && one.unseen[n-1].Type == t {
			one.unseen[n-1].Payload = append(one.unseen[n-1].Payload, p...)
		} else {
			one.unseen = append(one.unseen, Frame{Type: t, Payload: slices.Clone(p)})
		}
		wake(one.news)
	}
}

// awaitLocked waits until one has read something, or sends it away.
func (v *viewers) awaitLocked(one *viewer) {
	patience := viewerPatience
	if len(v.all) == 1 {
		patience = soleViewerPatience
	}
	v.mu.Unlock()
	late := time.NewTimer(patience)
	defer late.Stop()
	select {
	case <-one.room:
		v.mu.Lock()
		if !v.all[one] || one.size < maxUnseen+v.extra {
			wake(one.room) // the other stream may wait, too
		}
	case <-late.C:
		v.mu.Lock()
		one.behind = true
		delete(v.all, one)
		wake(one.news)
	}
}

// screen shows the viewers one stream of the container.
type screen struct {
	*viewers
	stream Type
}

// Write implements io.Writer. It never fails.
func (s screen) Write(p []byte) (int, error) {
	s.show(s.stream, p)
	return len(p), nil
}

// attach connects an agent to the streams of a container; the connection is its own.
func (p *pod) attach(a *sock, f Frame) {
	var s AttachSpec
	var c *container
	var one *viewer
	err := f.Decode(&s)
	if err == nil {
		if c, err = p.get(s.Container); err == nil {
			one, err = c.admit(&s)
		}
	}
	if rerr := reply(a, f.ID, err); err != nil {
		return
	} else if rerr == nil {
		gone := make(chan struct{})
		go func() { defer close(gone); c.readInput(a, s.Stdin) }()
		c.showTo(a, one, gone)
	}
	c.viewers.leave(one)
}

func (c *container) admit(s *AttachSpec) (*viewer, error) {
	if c.snapshot().State != Running {
		return nil, &Error{Code: CodeNotRunning, Message: "container " + c.spec.Name + " is not running"}
	}
	if s.Stdin && !c.spec.Stdin {
		return nil, fmt.Errorf("container %s has no open stdin: its spec lacks stdin: true", c.spec.Name)
	}
	return c.viewers.join()
}

// showTo passes on what the container writes until it has ended or the client is gone.
func (c *container) showTo(a *sock, one *viewer, gone <-chan struct{}) {
	if a.f.SetWriteDeadline(time.Time{}) != nil { // this viewer may read as slowly as it likes
		return
	}
	for ended, left := false, false; ; {
		frames, behind := c.viewers.take(one)
		for _, f := range frames {
			for len(f.Payload) > 0 {
				n := min(len(f.Payload), 32<<10)
				if WriteFrame(a, Frame{Type: f.Type, Payload: f.Payload[:n]}) != nil {
					return
				}
				f.Payload = f.Payload[n:]
				wake(one.room) // it makes progress
			}
		}
		switch {
		case behind:
			_ = WriteJSON(a, TypeExecExit, 0, ExecExit{Error: "the client read the container's output too slowly; the full output is in its log"}) // or the agent left
			return
		case left || ended && len(frames) == 0:
			_ = WriteJSON(a, TypeExecExit, 0, ExecExit{Code: c.snapshot().ExitCode})
			return
		case ended:
			continue
		}
		select {
		case <-one.news:
		case <-gone:
			left = true
		case <-c.done: // all output has been shown by then
			ended = true
		}
	}
}

// readInput takes what an agent sends to the container, until the agent leaves, or its
// client has no more to say and the container's input stays open for others.
func (c *container) readInput(a *sock, stdin bool) {
	defer func() {
		if stdin {
			c.closeInput()
		}
	}()
	for {
		f, err := ReadFrame(a)
		if err != nil {
			return
		}
		switch f.Type {
		case TypeStdin:
			if in := c.input(); in != nil && stdin && errors.Is(a.feed(in, f.Payload), errLeft) { // else the container's end will tell
				return
			}
		case TypeCloseStdin:
			if stdin && !c.closeInput() {
				return
			}
		case TypeResize:
			var size Winsize
			if c.terminal != nil && f.Decode(&size) == nil {
				if err := setWinsize(int(c.terminal.Fd()), size); err != nil {
					fmt.Fprintf(os.Stderr, "attach: %v\n", err)
				}
			}
		}
	}
}

func (c *container) input() *os.File {
	switch {
	case c.terminal != nil:
		return c.terminal
	case c.stdin != nil:
		return c.stdin
	}
	return nil
}

// closeInput ends the container's input where the first client's end is to be its own, and
// reports whether it is. A terminal stays: it is the output as well.
func (c *container) closeInput() bool {
	if c.stdin == nil || !c.spec.StdinOnce {
		return false
	}
	_ = c.stdin.Close() // a second time changes nothing
	return true
}
