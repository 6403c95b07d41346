package drill

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
)

// connections remembers which connections requests have used. After an unplug TCP's backoff keeps
// the old ones silent for up to as long again, which would be taken for the victim's healing time.
// It is safe for concurrent use.
type connections struct {
	mu      sync.Mutex
	address map[net.Conn]string
}

type tracedTransport struct {
	http.RoundTripper
	connections *connections
}

func (c *connections) wrap(next http.RoundTripper) http.RoundTripper { return tracedTransport{next, c} }

func (t tracedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	trace := &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { t.connections.add(got.Conn, req.URL.Host) }}
	return t.RoundTripper.RoundTrip(req.WithContext(httptrace.WithClientTrace(req.Context(), trace)))
}

func (c *connections) add(conn net.Conn, address string) {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn() // closing TLS would wait for the peer
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.address == nil {
		c.address = map[net.Conn]string{}
	}
	c.address[conn] = address
}

func (c *connections) closeTo(address string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn, to := range c.address {
		if to == address {
			_ = conn.Close() // it may be closed already
			delete(c.address, conn)
		}
	}
}
