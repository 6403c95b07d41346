package machine

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// Stream runs an operation on the machine. input may be nil.
func Stream[In, Out any](ctx context.Context, h *Host, op remote.Op[In, Out], in In, input io.Reader, read func(io.Reader) error) (out Out, err error) {
	if err := h.Link.CheckLease(); err != nil {
		return out, dialogue.Permanent(err)
	}
	out, err = perform(ctx, h, op, in, input, read)
	if exit, ok := errors.AsType[*remote.Exit](err); ok {
		message, away := exit.Explain()
		return out, exitError{error: h.labelled(message), Code: exit.Code, Away: away}
	}
	if failure, ok := errors.AsType[*remote.Failure](err); ok {
		return out, exitError{error: h.labelled(failure.Message), Failure: *failure}
	}
	if err != nil {
		return out, fmt.Errorf("%s: %w", h.Label, err)
	}
	return out, nil
}

// Query returns the result of an operation, and shows its output as progress.
func Query[In, Out any](ctx context.Context, h *Host, op remote.Op[In, Out], in In) (Out, error) {
	return Stream(ctx, h, op, in, nil, h.ShowLines)
}

// Do is query for an operation without a result.
func Do[In any](ctx context.Context, h *Host, op remote.Op[In, remote.None], in In) error {
	_, err := Query(ctx, h, op, in)
	return err
}

func (h *Host) ShowLines(r io.Reader) error {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		if line := lines.Text(); strings.HasPrefix(line, "warning: ") {
			h.Note(line)
		} else {
			h.Link.SayOnce("%s: %s", h.Label, line) // the checks run twice
		}
	}
	return lines.Err()
}

func CopyTo(w io.Writer) func(io.Reader) error {
	return func(r io.Reader) error {
		_, err := io.Copy(w, r)
		return err
	}
}

// capture returns what a program prints, even if it fails.
func (h *Host) capture(ctx context.Context, p remote.Program) (string, error) {
	var out strings.Builder
	_, err := Stream(ctx, h, remote.Run, p, nil, CopyTo(&out))
	return strings.TrimSpace(out.String()), err
}

func (h *Host) Output(ctx context.Context, args ...string) (string, error) {
	return h.capture(ctx, remote.Program{Args: args})
}

func (s *Service) Systemctl(ctx context.Context, args ...string) (string, error) {
	return s.Host.Output(ctx, append(append([]string{"systemctl"}, args...), s.Role.Unit())...)
}

// MainPID is "0" unless the service runs.
func (s *Service) MainPID(ctx context.Context) (string, error) {
	return s.Systemctl(ctx, "show", "--value", "-p", "MainPID")
}

// lookUpFile returns the text of a file, and whether it exists.
func (h *Host) lookUpFile(ctx context.Context, path string) (string, bool, error) {
	var text strings.Builder
	found, err := Stream(ctx, h, remote.Read, path, nil, CopyTo(&text))
	return text.String(), found, err
}

// Read returns "" for a file that does not exist.
func (h *Host) Read(ctx context.Context, path string) (string, error) {
	text, _, err := h.lookUpFile(ctx, path)
	return text, err
}

// ReadExisting fails for a file that does not exist.
func (h *Host) ReadExisting(ctx context.Context, path string) (string, error) {
	text, found, err := h.lookUpFile(ctx, path)
	if err == nil && !found {
		return "", exitError{error: h.labelled(path + " does not exist")}
	}
	return text, err
}

// Write replaces a file atomically. Only root can read it.
func (h *Host) Write(ctx context.Context, file, text string) error {
	if err := Do(ctx, h, remote.MakeDir, path.Dir(file)); err != nil {
		return err
	}
	_, err := Stream(ctx, h, remote.Write, remote.File{Path: file, Mode: 0o600}, strings.NewReader(text), h.ShowLines)
	return err
}

// EditConfig changes the text of the service's file, and nothing else about it.
func (s *Service) EditConfig(ctx context.Context, edit func(string) string) error {
	text, err := s.Host.ReadExisting(ctx, s.Role.Config())
	if err != nil {
		return err
	}
	_, err = Stream(ctx, s.Host, remote.Write, remote.File{Path: s.Role.Config()}, strings.NewReader(edit(text)), s.Host.ShowLines)
	return err
}

// ErrNoServer is returned if SSH works, and the address does not.
var ErrNoServer = errors.New("no server responds")

// Dial connects from the machine. Unlike `ssh -W`, it does not depend on sshd's AllowTcpForwarding.
// The connection ends with the run at the latest.
func (h *Host) Dial(ctx context.Context, _, address string) (net.Conn, error) {
	near, far := net.Pipe()
	relay, end := context.WithCancel(h.Link.Sessions)
	context.AfterFunc(relay, func() { _ = far.Close() }) // a pipe's Close cannot fail
	defer context.AfterFunc(ctx, end)()
	connected := make(chan error, 2)
	go func() {
		defer end()
		_, err := Stream(relay, h, remote.Dial, address, far, func(r io.Reader) error {
			if _, err := io.CopyN(io.Discard, r, 1); err != nil {
				return err
			}
			connected <- nil
			defer end()
			return CopyTo(far)(r)
		})
		connected <- err
	}()
	err := <-connected
	if err != nil && (FailedThere(err) || ctx.Err() != nil) {
		return nil, fmt.Errorf("%w at %s", ErrNoServer, address)
	}
	return near, err
}

// Reaches reports whether the machine can connect to any of the addresses.
func (h *Host) Reaches(ctx context.Context, addresses ...string) (bool, error) {
	return Query(ctx, h, remote.Reach, addresses)
}
