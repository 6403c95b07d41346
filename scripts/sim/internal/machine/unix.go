package machine

import (
	"context"
	"net"
	"syscall"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/trace"
)

// unixHost is the host in simnet that has the machine's Unix sockets. No fault of a link affects it,
// and its listeners outlive the daemon.
func (m *Machine) unixHost() string { return m.Name + " unix" }

func (m *Machine) listenUnix(path string) (net.Listener, error) {
	if err := syscall.Mknod(path, syscall.S_IFSOCK|0o600, 0); err != nil {
		return nil, &net.OpError{Op: "listen", Net: "unix", Err: err}
	}
	return m.net.sim.Listen(path, m.unixHost()), nil
}

func (m *Machine) dialUnix(ctx context.Context, path string) (net.Conn, error) {
	c, err := m.net.sim.Dial(ctx, m.Disk.Resolve(path), m.IP.String(), m.unixHost())
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "unix", Err: err}
	}
	return unixConn{c, m.net.trace}, nil
}

// unixConn adds the bytes of both directions to the trace.
type unixConn struct {
	net.Conn
	trace *trace.Trace
}

func (c unixConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.trace.Data(p[:n])
	return n, err
}

func (c unixConn) Write(p []byte) (int, error) {
	c.trace.Data(p)
	return c.Conn.Write(p)
}
