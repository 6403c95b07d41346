package proxy

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// Embedded is a proxy without a process and without sockets, for simulated nodes. It routes, retries and counts
// as any other, but has no TLS and does not probe endpoints. It is safe for concurrent use.
type Embedded struct{ server *Server }

// NewEmbedded returns a proxy that logs in dir, and connects to endpoints through dial.
func NewEmbedded(dir string, dial func(ctx context.Context, network, address string) (net.Conn, error)) *Embedded {
	const capacity = 1024
	s := newServer(capacity, newAccessLog(filepath.Join(dir, LogFile)))
	s.transports.http1.DialContext = dial
	s.transports.h2c.DialContext = dial
	s.transports.https.DialContext = dial
	return &Embedded{s}
}

// Set replaces the table.
func (e *Embedded) Set(table *routetable.Table) {
	s := e.server
	s.mu.Lock()
	defer s.mu.Unlock()
	compiled := s.compiler.compile(table)
	for _, b := range compiled.backends.All() {
		for _, endpoint := range b.set.Load().all {
			endpoint.probing.Store(true) // a probe needs a socket
		}
	}
	s.routes.Store(compiled)
}

// Handler serves the requests that a client sends to one address of the node.
func (e *Embedded) Handler(local netip.AddrPort, client netip.Addr) http.Handler {
	c := &conn{server: e.server, local: local, peer: client}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		e.server.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), connKey{}, c)))
	})
}

// Traffic returns the counts of the rules.
func (e *Embedded) Traffic() *routetable.Traffic { return e.server.traffic(time.Now()) }
