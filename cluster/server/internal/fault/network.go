package fault

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Network drops what this server and its peers send each other. It works above TLS, where the
// peer is known: connections still open, but stay silent. The zero value drops nothing.
type Network struct{ active atomic.Pointer[partition] }

type partition struct {
	ctx     context.Context // ends at the healing
	peer    string          // empty: all peers
	dropped func()
}

// cut returns when ctx has ended. It calls dropped when the first data is lost.
func (n *Network) cut(ctx context.Context, peer string, dropped func()) {
	p := &partition{ctx, peer, sync.OnceFunc(dropped)}
	n.active.Store(p)
	<-ctx.Done()
	n.active.CompareAndSwap(p, nil)
}

type peerConn interface {
	net.Conn
	PeerID() string
}

// Conn wraps the result of a dial or an accept.
func (n *Network) Conn(c net.Conn, err error) (net.Conn, error) {
	if peer, ok := c.(peerConn); ok && err == nil {
		return &conn{peerConn: peer, network: n}, nil
	}
	return c, err
}

type conn struct {
	peerConn
	network *Network
	broken  atomic.Bool
}

// drops reports whether data is lost now. A stream with a hole must never carry data again, so
// the healing closes it.
func (c *conn) drops() bool {
	if p := c.network.active.Load(); p != nil && (p.peer == "" || p.peer == c.PeerID()) && !c.broken.Swap(true) {
		p.dropped()
		context.AfterFunc(p.ctx, func() { _ = c.Close() }) // its owner may have closed it
	}
	return c.broken.Load()
}

// Read discards what arrives during a partition. Deadlines and Close still end it.
func (c *conn) Read(p []byte) (int, error) {
	for {
		switch n, err := c.peerConn.Read(p); {
		case n == 0 || !c.drops():
			return n, err
		case err != nil:
			return 0, err
		}
	}
}

// Write discards data during a partition, and fails once the connection is closed.
func (c *conn) Write(p []byte) (int, error) {
	if !c.drops() {
		return c.peerConn.Write(p)
	}
	if _, err := c.peerConn.Write(nil); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Listener wraps the connections of a listener.
func (n *Network) Listener(l net.Listener) net.Listener { return listener{l, n} }

type listener struct {
	net.Listener
	network *Network
}

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) { return l.network.Conn(l.Listener.Accept()) }

// Raft wraps the connections of Raft's transport.
func (n *Network) Raft(l raft.StreamLayer) raft.StreamLayer { return raftLayer{listener{l, n}, l} }

type raftLayer struct {
	listener
	next raft.StreamLayer
}

// Dial implements raft.StreamLayer.
func (l raftLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return l.network.Conn(l.next.Dial(address, timeout))
}
