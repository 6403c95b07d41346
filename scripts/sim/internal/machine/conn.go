package machine

import (
	"bytes"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"
)

// With Machine.Straggle, one in straggleEvery messages is hit. A message has messageBytes or more, which
// spares pings, and follows the handshakeWrites of its connection.
const straggleEvery, messageBytes, handshakeWrites = 4, 300, 3

// listener and conn give simnet's connections TCP addresses, and add their bytes to the trace.
type listener struct {
	net.Listener
	network *Network
	at      netip.AddrPort
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.at) }

func (l *listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &conn{Conn: c, network: l.network, local: l.at, remote: l.network.ephemeral(netip.MustParseAddr(c.RemoteAddr().String()))}, nil
}

type conn struct {
	net.Conn
	network       *Network
	local, remote netip.AddrPort
	dialer        *Process // nil on the accepting side, and for clients
	writes        int
	reset         bool
	straggling    bool // its last message is still on the way
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

func (c *conn) Read(p []byte) (int, error) {
	if c.reset {
		return 0, syscall.ECONNRESET
	}
	return c.result(c.Conn.Read(p))
}

func (c *conn) Write(p []byte) (int, error) {
	if c.reset {
		return 0, syscall.ECONNRESET
	}
	c.network.trace.Data(p)
	if c.writes++; c.dialer != nil && c.writes > handshakeWrites && len(p) >= messageBytes {
		if longest := c.dialer.machine.Straggle; longest > 0 && rand.N(straggleEvery) == 0 {
			c.straggle(bytes.Clone(p), longest)
			return len(p), nil
		}
	}
	return c.result(c.Conn.Write(p))
}

// straggle resets the connection for the dialer only. The peer gets the message, at once or after its
// resends, and learns of the reset later still.
func (c *conn) straggle(message []byte, longest time.Duration) {
	c.reset, c.straggling = true, true
	c.network.trace.Count("straggling messages")
	Outside(func() {
		_ = c.Conn.SetReadDeadline(time.Now()) // it ends a read, and never fails
		if rand.N(3) > 0 {
			time.Sleep(rand.N(longest))
		}
		_, _ = c.Conn.Write(message) // the peer may have gone
		time.Sleep(rand.N(longest))
		_ = c.Conn.Close() // it never fails
	})
}

func (c *conn) result(n int, err error) (int, error) {
	if err != nil && c.reset {
		err = syscall.ECONNRESET
	}
	return n, err
}

func (c *conn) Close() error {
	c.network.dialed = slices.DeleteFunc(c.network.dialed, func(other *conn) bool { return other == c })
	if c.straggling {
		return nil
	}
	return c.Conn.Close()
}
