package machines

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// Dial connects from the machine's network. The address must be numeric. The
// connection lives as long as both ends do, like any other of the machine.
func (m *Machine) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	if m == nil {
		return (&net.Dialer{}).DialContext(ctx, network, address)
	}
	return openSocket(m, func() (net.Conn, error) { return (&net.Dialer{}).DialContext(ctx, network, address) })
}

// Listen opens a port in the machine's network. The address must be numeric.
func (m *Machine) Listen(network, address string) (net.Listener, error) {
	return openSocket(m, func() (net.Listener, error) { return net.Listen(network, address) })
}

// openSocket calls open in the machine's network namespace.
func openSocket[S any](m *Machine, open func() (S, error)) (socket S, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		// A socket belongs to the network namespace of the thread that makes
		// it. The thread ends with this goroutine, which never unlocks it.
		runtime.LockOSThread()
		if err = m.enterNetwork(); err == nil {
			socket, err = open()
		}
	}()
	<-done
	return socket, err
}

func (m *Machine) enterNetwork() error {
	fd, err := unix.PidfdOpen(m.ns.pid(), 0)
	if err != nil {
		return fmt.Errorf("machine %s is off: %w", m.Name, err)
	}
	defer unix.Close(fd)
	if err := unix.Setns(fd, unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("enter machine %s: %w", m.Name, err)
	}
	return nil
}

// Get reads a URL with a numeric host from the machine. An answer other than
// 200 is an error; at most 4 KB of the body are returned.
func (m *Machine) Get(ctx context.Context, url string) (string, error) {
	client := &http.Client{Transport: &http.Transport{DialContext: m.Dial, DisableKeepAlives: true}, Timeout: 20 * time.Second}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 4096))
	if err == nil && resp.StatusCode != http.StatusOK {
		err = errors.New(resp.Status)
	}
	return string(body), err
}
