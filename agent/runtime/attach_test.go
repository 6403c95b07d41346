package runtime

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
)

// arrival tells when a text has come.
type arrival struct {
	text string
	seen bytes.Buffer
	come chan struct{}
}

func newArrival(text string) *arrival { return &arrival{text: text, come: make(chan struct{})} }

func (a *arrival) Write(p []byte) (int, error) {
	before := strings.Contains(a.seen.String(), a.text)
	a.seen.Write(p)
	if !before && strings.Contains(a.seen.String(), a.text) {
		close(a.come)
	}
	return len(p), nil
}

func (a *arrival) await(t *testing.T) {
	t.Helper()
	select {
	case <-a.come:
	case <-testContext(t).Done():
		t.Fatalf("%q did not come", a.text)
	}
}

// TestAttach writes to containers that wait for it, with a terminal and without.
func TestAttach(t *testing.T) {
	r := newRuntime(t)
	c := guest("a", "copy")
	c.Stdin, c.StdinOnce = true, true
	start(t, r, c)
	var out, errs bytes.Buffer
	if err := r.Attach(testContext(t), "uid-1", "a", ExecConfig{Stdin: strings.NewReader("hello\n"), Stdout: &out, Stderr: &errs}); err != nil {
		t.Fatal(err)
	}
	if out.String() != "hello\n" || errs.String() != "copied 6\n" {
		t.Errorf("%q, %q", &out, &errs)
	}
	got := slices.Sorted(strings.Lines(readLog(t, r, "a", LogOptions{}))) // two streams: either may come first
	if !slices.Equal(got, []string{"copied 6\n", "hello\n"}) {
		t.Errorf("its log: %q", got)
	}

	c = guest("b", "copy")
	c.Stdin, c.TTY = true, true
	start(t, r, c)
	in, keyboard := io.Pipe()
	defer keyboard.Close()
	first, second := newArrival("typed"), newArrival("typed")
	ctx, cancel := context.WithCancel(testContext(t))
	done := make(chan error, 2)
	go func() { done <- r.Attach(ctx, "uid-1", "b", ExecConfig{Stdin: in, Stdout: first, TTY: true}) }()
	go func() { done <- r.Attach(ctx, "uid-1", "b", ExecConfig{Stdout: second, TTY: true}) }()
	for both := false; !both; { // the second may come late
		if _, err := io.WriteString(keyboard, "typed\n"); err != nil {
			t.Fatal(err)
		}
		first.await(t)
		select {
		case <-second.come:
			both = true
		case err := <-done:
			t.Fatal("one of two clients has ended: ", err)
		default:
		}
	}
	cancel()
	for range 2 {
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	}
	if s, _ := find(r, "uid-1", "b"); s.State != Running {
		t.Errorf("it ended with those who were attached: %+v", s)
	}

	start(t, r, guest("c", "sleep"))
	if err := r.Attach(testContext(t), "uid-1", "c", ExecConfig{Stdin: strings.NewReader("x")}); err == nil || !strings.Contains(err.Error(), "stdin: true") {
		t.Errorf("input for a container without: %v", err)
	}
	if err := r.Attach(testContext(t), "uid-1", "none", ExecConfig{}); !errors.Is(err, ErrNotFound) {
		t.Error(err)
	}
	if err := r.Attach(testContext(t), "uid-1", "a", ExecConfig{}); !errors.Is(err, ErrNotRunning) {
		t.Error(err)
	}
}

// Who has no more to say to a container whose input stays open is through with it, and the
// next client finds it as it was.
func TestAttachedUntilTheInputEnds(t *testing.T) {
	r := newRuntime(t)
	for name, terminal := range map[string]bool{"a": false, "b": true} {
		c := guest(name, "copy")
		c.Stdin, c.TTY = true, terminal
		start(t, r, c)
		for range 2 {
			if err := r.Attach(testContext(t), "uid-1", name, ExecConfig{Stdin: strings.NewReader("hello\n"), Stdout: io.Discard, TTY: terminal}); err != nil {
				t.Fatal(err)
			}
		}
		if s, _ := find(r, "uid-1", name); s.State != Running {
			t.Errorf("container %s ended with a client: %+v", name, s)
		}
	}
}

// slow reads nothing until it is told to.
type slow struct {
	awake    chan struct{}
	attached atomic.Bool
}

func (s *slow) Write(p []byte) (int, error) { s.attached.Store(true); <-s.awake; return len(p), nil }

// A viewer that does not read holds up nobody, and is told that it has missed something.
func TestAttachedTooSlow(t *testing.T) {
	r := newRuntime(t)
	c := guest("a", "copy")
	c.Stdin = true
	start(t, r, c)
	viewer := &slow{awake: make(chan struct{})}
	done := make(chan error, 1)
	go func() { done <- r.Attach(testContext(t), "uid-1", "a", ExecConfig{Stdout: viewer}) }()
	if !eventually(func() bool { // it must be there before the flood
		if err := r.Attach(t.Context(), "uid-1", "a", ExecConfig{Stdin: strings.NewReader("hello\n")}); err != nil {
			t.Fatal(err)
		}
		return viewer.attached.Load()
	}) {
		t.Fatal("the viewer gets no output")
	}
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	last := newArrival("the end")
	writer := make(chan error, 1)
	go func() {
		writer <- r.Attach(ctx, "uid-1", "a", ExecConfig{Stdin: io.MultiReader(strings.NewReader(strings.Repeat("0123456789abcde\n", 1<<18)), strings.NewReader("the end\n"), blocked{ctx}), Stdout: last})
	}()
	last.await(t)
	close(viewer.awake)
	if err := <-done; err == nil || !strings.Contains(err.Error(), "the full output is in its log") {
		t.Errorf("the slow one: %v", err)
	}
	cancel()
	<-writer
}

// blocked has nothing to be read until ctx ends.
type blocked struct{ ctx context.Context }

func (b blocked) Read([]byte) (int, error) { <-b.ctx.Done(); return 0, io.EOF }

// TestBeside starts a container that sees the processes of another one, and nothing
// else of the machine.
func TestBeside(t *testing.T) {
	r := newRuntime(t)
	start(t, r, guest("a", "sleep"))
	c := guest("debug", "cat", "/proc/1/cmdline")
	c.Beside = "a"
	start(t, r, c)
	waitFor(t, r, "the debugger ends", func() bool { s, _ := find(r, "uid-1", "debug"); return s.State == Exited })
	if got := readLog(t, r, "debug", LogOptions{}); got != "/guest\x00sleep\x00" {
		t.Errorf("it sees %q", got)
	}
	if s, _ := find(r, "uid-1", "a"); s.State != Running {
		t.Errorf("the other one: %+v", s)
	}
	c = guest("late", "sleep")
	c.Beside = "debug"
	if err := r.StartContainer(testContext(t), "uid-1", c); !errors.Is(err, ErrNotRunning) {
		t.Errorf("beside one that has ended: %v", err)
	}
}

func TestDial(t *testing.T) {
	r := newRuntime(t)
	start(t, r, guest("a", "sleep"))
	server := httptest.NewServer(http.NotFoundHandler()) // on the machine, not in the pod
	defer server.Close()
	_, text, _ := strings.Cut(server.Listener.Addr().String(), ":")
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		t.Fatal(err)
	}
	if conn, err := r.Dial(testContext(t), "uid-1", uint16(port)); err == nil || !strings.Contains(err.Error(), "connection refused") {
		t.Errorf("the machine's own port is within reach: %v, %v", conn, err)
	}
}
