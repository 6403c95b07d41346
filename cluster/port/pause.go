package port

import (
	"net/http"
	"sync"
	"time"
)

// catchUpTime is how long a resumed connection cannot be paused. The server reads all that has piled up
// in that time, and so learns which of those requests were canceled.
const catchUpTime = 250 * time.Millisecond

type pausableKey struct{}

// pausableConn is an HTTP/2 connection whose reads can be stopped. What its client sends meanwhile stays in
// the kernel, where it costs no CPU time, until TCP stops the client. It is safe for concurrent use.
type pausableConn struct {
	secureConn

	mu        sync.Mutex
	resumed   chan struct{} // nil unless it is paused
	resumedAt time.Time
	closed    bool
}

// PauseReads stops reading from the request's connection until it is resumed, or dropped. Responses are still
// sent, within their flow control windows. It returns nil if the connection is paused, catching up or closed, or was not served by ServeHTTP2.
// HTTP/1.1 needs no pause, because its client has to wait for each response.
func PauseReads(r *http.Request) (resume, drop func()) {
	c, ok := r.Context().Value(pausableKey{}).(*pausableConn)
	if !ok {
		return nil, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.resumed != nil || c.closed || time.Since(c.resumedAt) < catchUpTime {
		return nil, nil
	}
	c.resumed = make(chan struct{})
	return c.resume, func() { _ = c.Close() } // it is being thrown away
}

func (c *pausableConn) resume() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.resumed != nil {
		close(c.resumed)
		c.resumed, c.resumedAt = nil, time.Now()
	}
}

// Read waits while the connection is paused.
func (c *pausableConn) Read(p []byte) (int, error) {
	c.mu.Lock()
	resumed := c.resumed
	c.mu.Unlock()
	if resumed != nil {
		<-resumed
	}
	return c.secureConn.Read(p)
}

// Close also ends a pause.
func (c *pausableConn) Close() error {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	defer c.resume()
	return c.secureConn.Close()
}
