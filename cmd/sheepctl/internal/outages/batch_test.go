//go:build linux

package outages

import (
	"errors"
	"net"
	"sync"
	"time"
)

// batchingConn sends all writes of one instant as one piece. yamux writes a frame in two parts, and holds a mutex
// while it waits for the second. If that one arrived later, the bubble's clock would stop.
type batchingConn struct {
	net.Conn

	mu      sync.Mutex // guards what follows
	pending []byte
	err     error // of the last piece
}

func batched(conn net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	return &batchingConn{Conn: conn}, nil
}

func (c *batchingConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return 0, c.err
	}
	if len(c.pending) == 0 {
		time.AfterFunc(time.Microsecond, c.flush)
	}
	c.pending = append(c.pending, p...)
	return len(p), nil
}

func (c *batchingConn) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.pending) > 0 {
		_, err := c.Conn.Write(c.pending)
		c.pending, c.err = nil, errors.Join(c.err, err)
	}
}

func (c *batchingConn) Close() error {
	c.flush()
	return c.Conn.Close()
}

type batchingListener struct{ net.Listener }

func (l batchingListener) Accept() (net.Conn, error) { return batched(l.Listener.Accept()) }
