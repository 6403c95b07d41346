package deploy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// stream runs an operation on the machine. input may be nil.
func stream[In, Out any](ctx context.Context, h *host, op remote.Op[In, Out], in In, input io.Reader, read func(io.Reader) error) (out Out, err error) {
	if err := h.link.checkLease(); err != nil {
		return out, permanent(err)
	}
	out, err = perform(ctx, h, op, in, input, read)
	if exit, ok := errors.AsType[*remote.Exit](err); ok {
		message, away := exit.Explain()
		return out, exitError{error: h.labelled(message), code: exit.Code, away: away}
	}
	if failure, ok := errors.AsType[*remote.Failure](err); ok {
		return out, exitError{error: h.labelled(failure.Message), failure: *failure}
	}
	if err != nil {
		return out, fmt.Errorf("%s: %w", h.label, err)
	}
	return out, nil
}

// query returns the result of an operation, and shows its output as progress.
func query[In, Out any](ctx context.Context, h *host, op remote.Op[In, Out], in In) (Out, error) {
	return stream(ctx, h, op, in, nil, h.showLines)
}

// do is query for an operation without a result.
func do[In any](ctx context.Context, h *host, op remote.Op[In, remote.None], in In) error {
	_, err := query(ctx, h, op, in)
	return err
}

func (h *host) showLines(r io.Reader) error {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		if line := lines.Text(); strings.HasPrefix(line, "warning: ") {
			h.note(line)
		} else {
			h.link.sayOnce("%s: %s", h.label, line) // the checks run twice
		}
	}
	return lines.Err()
}

func copyTo(w io.Writer) func(io.Reader) error {
	return func(r io.Reader) error {
		_, err := io.Copy(w, r)
		return err
	}
}

// capture returns what a program prints, even if it fails.
func (h *host) capture(ctx context.Context, p remote.Program) (string, error) {
	var out strings.Builder
	_, err := stream(ctx, h, remote.Run, p, nil, copyTo(&out))
	return strings.TrimSpace(out.String()), err
}

func (h *host) output(ctx context.Context, args ...string) (string, error) {
	return h.capture(ctx, remote.Program{Args: args})
}

func (s *service) systemctl(ctx context.Context, args ...string) (string, error) {
	return s.host.output(ctx, append(append([]string{"systemctl"}, args...), s.role.Unit())...)
}

// mainPID is "0" unless the service runs.
func (s *service) mainPID(ctx context.Context) (string, error) {
	return s.systemctl(ctx, "show", "--value", "-p", "MainPID")
}

// lookUpFile returns the text of a file, and whether it exists.
func (h *host) lookUpFile(ctx context.Context, path string) (string, bool, error) {
	var text strings.Builder
	found, err := stream(ctx, h, remote.Read, path, nil, copyTo(&text))
	return text.String(), found, err
}

// read returns "" for a file that does not exist.
func (h *host) read(ctx context.Context, path string) (string, error) {
	text, _, err := h.lookUpFile(ctx, path)
	return text, err
}

// readExisting fails for a file that does not exist.
func (h *host) readExisting(ctx context.Context, path string) (string, error) {
	text, found, err := h.lookUpFile(ctx, path)
	if err == nil && !found {
		return "", exitError{error: h.labelled(path + " does not exist")}
	}
	return text, err
}

// write replaces a file atomically. Only root can read it.
func (h *host) write(ctx context.Context, file, text string) error {
	if err := do(ctx, h, remote.MakeDir, path.Dir(file)); err != nil {
		return err
	}
	_, err := stream(ctx, h, remote.Write, remote.File{Path: file, Mode: 0o600}, strings.NewReader(text), h.showLines)
	return err
}

// editConfig changes the text of the service's file, and nothing else about it.
func (s *service) editConfig(ctx context.Context, edit func(string) string) error {
	text, err := s.host.readExisting(ctx, s.role.Config())
	if err != nil {
		return err
	}
	_, err = stream(ctx, s.host, remote.Write, remote.File{Path: s.role.Config()}, strings.NewReader(edit(text)), s.host.showLines)
	return err
}

// errNoServer is returned if SSH works, and the address does not.
var errNoServer = errors.New("no server responds")

// dial connects from the machine. Unlike `ssh -W`, it does not depend on sshd's AllowTcpForwarding.
// The connection ends with the run at the latest.
func (h *host) dial(ctx context.Context, _, address string) (net.Conn, error) {
	near, far := net.Pipe()
	relay, end := context.WithCancel(h.link.sessions)
	context.AfterFunc(relay, func() { _ = far.Close() }) // a pipe's Close cannot fail
	defer context.AfterFunc(ctx, end)()
	connected := make(chan error, 2)
	go func() {
		defer end()
		_, err := stream(relay, h, remote.Dial, address, far, func(r io.Reader) error {
			if _, err := io.CopyN(io.Discard, r, 1); err != nil {
				return err
			}
			connected <- nil
			defer end()
			return copyTo(far)(r)
		})
		connected <- err
	}()
	err := <-connected
	if err != nil && (failedThere(err) || ctx.Err() != nil) {
		return nil, fmt.Errorf("%w at %s", errNoServer, address)
	}
	return near, err
}

// reaches reports whether the machine can connect to any of the addresses.
func (h *host) reaches(ctx context.Context, addresses ...string) (bool, error) {
	return query(ctx, h, remote.Reach, addresses)
}
