package proxy

import (
	"errors"
	"io"
	"net"
	"syscall"
)

// A stream without framing ends with its connection: a TLS passthrough, an upgraded connection, or a response to
// HTTP/1.0. If one side is cut off, the other side gets a reset. It would take a FIN for the end of the data.

// resetConn closes a connection with a reset. It fails only if the connection is closed already.
func resetConn(c *net.TCPConn) {
	_ = c.SetLinger(0)
	_ = c.Close()
}

// tunnelEnd is one side of a stream without framing. It passes its failure on to the other side.
type tunnelEnd struct {
	io.ReadWriteCloser
	other *net.TCPConn
}

func (t tunnelEnd) Read(p []byte) (int, error) {
	n, err := t.ReadWriteCloser.Read(p)
	t.passOn(err)
	return n, err
}

func (t tunnelEnd) Write(p []byte) (int, error) {
	n, err := t.ReadWriteCloser.Write(p)
	t.passOn(err)
	return n, err
}

// passOn ignores EPIPE, which a write gets after the clean end of the data.
func (t tunnelEnd) passOn(err error) {
	var errno syscall.Errno
	if errors.As(err, &errno) && errno != syscall.EPIPE {
		resetConn(t.other)
	}
}

// CloseWrite lets httputil pass on a half-close.
func (t tunnelEnd) CloseWrite() error {
	if half, ok := t.ReadWriteCloser.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// upgradedConn is a client's connection as a tunnelEnd.
type upgradedConn struct {
	net.Conn
	end tunnelEnd
}

func (c upgradedConn) Read(p []byte) (int, error)  { return c.end.Read(p) }
func (c upgradedConn) Write(p []byte) (int, error) { return c.end.Write(p) }
func (c upgradedConn) CloseWrite() error           { return c.end.CloseWrite() }

// tcpBelow returns the socket of a connection to a backend, which may have TLS.
func tcpBelow(c net.Conn) *net.TCPConn {
	if secure, ok := c.(interface{ NetConn() net.Conn }); ok {
		c = secure.NetConn()
	}
	tcp, _ := c.(*net.TCPConn)
	return tcp
}
