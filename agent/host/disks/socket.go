package disks

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
)

// socketName is the Unix socket in a directory through which other programs of the machine ask the agent for room there.
// A connection carries one diskspace.Request and one reply, as JSON.
const socketName = "space.sock"

type reply struct {
	Refusal *diskspace.Refusal
	Error   string
}

// onSocket gives use a short path of the socket in dir, because an address has at most 107 bytes.
func onSocket(dir string, use func(path string) error) error {
	opened, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer opened.Close()
	return use(fmt.Sprintf("/proc/self/fd/%d/%s", opened.Fd(), socketName))
}

// Serve passes the requests of each Remote on to owner, until ctx ends. Only root may be able to enter dir, and the
// caller must be the only agent that has it.
func Serve(ctx context.Context, dir string, owner Owner) (err error) {
	path := filepath.Join(dir, socketName)
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var listener *net.UnixListener
	err = onSocket(dir, func(short string) (err error) {
		listener, err = net.ListenUnix("unix", &net.UnixAddr{Name: short})
		return err
	})
	if err != nil {
		return fmt.Errorf("listen on %s: %w", path, err)
	}
	listener.SetUnlinkOnClose(false) // the descriptor in its name will be another file's
	defer func() { err = errors.Join(err, os.Remove(path)) }()
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = listener.Close() }) // Accept reports it
	for {
		conn, err := listener.Accept()
		if err != nil && ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		requests.Go(func() { respond(ctx, conn, dir, owner) })
	}
}

func respond(ctx context.Context, conn net.Conn, dir string, owner Owner) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // the client sees that
	var request diskspace.Request
	err := json.NewDecoder(io.LimitReader(conn, 1<<10)).Decode(&request)
	if err == nil {
		err = owner.Ask(ctx, dir, request)
	}
	var r reply
	if !errors.As(err, &r.Refusal) && err != nil {
		r.Error = err.Error()
	}
	_ = json.NewEncoder(conn).Encode(r) // it fails only if the client has gone
}

// Remote is the Owner for a program beside the agent. Without an agent that serves the directory, it is Unowned.
type Remote struct{ Unowned }

// Ask implements Owner. It needs the agent only for a request that does not fit as it is.
func (r Remote) Ask(ctx context.Context, dir string, request diskspace.Request) error {
	refusal := r.Unowned.Ask(ctx, dir, request)
	if !IsRefusal(refusal) {
		return refusal
	}
	var conn net.Conn
	err := onSocket(dir, func(short string) (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, "unix", short)
		return err
	})
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ECONNREFUSED) {
		return refusal
	}
	var response reply
	if err == nil {
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // Decode reports it
		err = errors.Join(json.NewEncoder(conn).Encode(request), json.NewDecoder(conn).Decode(&response))
	}
	switch {
	case err != nil:
		return fmt.Errorf("%w; the agent could not be asked for room: %w", refusal, err)
	case response.Error != "":
		return fmt.Errorf("%w; the agent could not make room: %s", refusal, response.Error)
	case response.Refusal != nil:
		return response.Refusal
	}
	return nil
}
