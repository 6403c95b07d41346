package port

import (
	"crypto/tls"
	"net"
	"runtime"
	"sync"
	"time"
)

const (
	// maxBuffered is how many bytes may wait to be sent on one connection. A Write
	// beyond that has to wait, and a larger one is not copied.
	maxBuffered = 16 << 10
	// flushTimeout is how long Close may take to send the buffered bytes.
	flushTimeout = time.Second
)

// CoalescingConn is a connection whose Write returns before the bytes are sent, so that
// several writes go out together. If sending fails, the next Write returns the error.
// While there is nothing to send, it needs neither a goroutine nor a buffer. It is safe
// for concurrent use.
type CoalescingConn struct {
	secureConn
	drained sync.Cond // on mu; signals that send has ended, or that fewer bytes wait

	mu       sync.Mutex
	buffered *[]byte // not yet sent; nil: nothing
	sending  bool    // a goroutine is in send
	err      error   // of sending, or net.ErrClosed
}

// secureConn is what HTTP/2 wants of a *tls.Conn.
type secureConn interface {
	net.Conn
	ConnectionState() tls.ConnectionState
}

// writeBuffers are of at most twice maxBuffered bytes.
var writeBuffers = sync.Pool{New: func() any { return new([]byte) }}

// NewCoalescingConn takes over the connection. Close the CoalescingConn, not conn.
func NewCoalescingConn(conn secureConn) *CoalescingConn {
	c := &CoalescingConn{secureConn: conn}
	c.drained.L = &c.mu
	return c
}

// Write takes all of p, or fails.
func (c *CoalescingConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(p) > maxBuffered {
		return c.writeThroughLocked(p)
	}
	for c.err == nil && c.buffered != nil && len(*c.buffered) >= maxBuffered {
		c.drained.Wait()
	}
	if c.err != nil {
		return 0, c.err
	}
	if c.buffered == nil {
		c.buffered = writeBuffers.Get().(*[]byte)
	}
	*c.buffered = append(*c.buffered, p...)
	if !c.sending {
		c.sending = true
		go c.send()
	}
	return len(p), nil
}

// writeThroughLocked sends p itself, after what was written before. It unlocks meanwhile.
func (c *CoalescingConn) writeThroughLocked(p []byte) (int, error) {
	for c.err == nil && c.sending {
		c.drained.Wait()
	}
	if c.err != nil {
		return 0, c.err
	}
	c.sending = true
	c.mu.Unlock()
	n, err := c.secureConn.Write(p)
	if err != nil {
		c.fail(err)
	}
	c.mu.Lock()
	if c.sending = c.buffered != nil; c.sending {
		go c.send()
	}
	c.drained.Broadcast()
	return n, err
}

// send sends until nothing waits.
func (c *CoalescingConn) send() {
	for {
		// Let others write first, so that more is sent together.
		runtime.Gosched()
		c.mu.Lock()
		out := c.buffered
		c.buffered = nil
		c.sending = out != nil
		c.drained.Broadcast()
		c.mu.Unlock()
		if out == nil {
			return
		}
		_, err := c.secureConn.Write(*out)
		*out = (*out)[:0]
		writeBuffers.Put(out)
		if err != nil {
			c.fail(err)
		}
	}
}

// fail makes all that follows fail.
func (c *CoalescingConn) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = err
	}
	c.buffered = nil
	c.drained.Broadcast()
}

// Close sends what was written before, if the other side takes it soon, and
// closes the connection.
func (c *CoalescingConn) Close() error {
	c.mu.Lock()
	if c.err == nil {
		c.err = net.ErrClosed
	}
	if c.sending {
		if err := c.SetWriteDeadline(time.Now().Add(flushTimeout)); err != nil {
			c.buffered = nil // it is closed already
		}
	}
	for c.sending {
		c.drained.Wait()
	}
	c.mu.Unlock()
	return c.secureConn.Close()
}
