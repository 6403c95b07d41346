package port

import (
	"net/http"
	"sync"
)

type pausableKey struct{}

// pausableConn is an HTTP/2 connection whose reads can be stopped. What its client sends meanwhile stays in
// the kernel, where it costs no CPU time, until TCP stops the client. It is safe for concurrent use.
type pausableConn struct {
	secureConn

	mu      sync.Mutex
	resumed chan struct{} // nil unless it is paused
	closed  bool
}

// PauseReads stops reading from the request's connection until resume is called. Responses are still sent.
// It returns nil if the connection is paused already or closed, or if it was not served by ServeHTTP2.
// HTTP/1.1 needs no pause, because its client has to wait for each response.
func PauseReads(r *http.Request) (resume func()) {
	c, ok := r.Context().Value(pausableKey{}).(*pausableConn)
	if !ok {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.resumed != nil || c.closed {
		return nil
	}
	c.resumed = make(chan struct{})
	return c.resume
}

func (c *pausableConn) resume() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.resumed != nil {
		close(c.resumed)
		c.resumed = nil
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
