package port

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// maxNodeRequests is how many requests the agent of one node may have in flight,
// watches included.
const maxNodeRequests = 1024

type connInfoKey struct{}

// connInfo is the state that all requests on one connection share.
type connInfo struct {
	opened time.Time
	conn   *trackedConn // nil if it did not come through a Port
}

// TendClients enforces per-client limits on an HTTP server:
//
//   - A client with neither certificate nor token gets one response per connection. For the next one it
//     must reconnect, and wait in the handshake queue. In HTTP/2, the requests that arrive before the
//     GOAWAY get their responses too; ServeHTTP2 limits them. tokenOwner returns the user of a request's
//     token, or false if the request has no valid token.
//   - An agent has at most maxNodeRequests requests in flight.
//   - A client must reconnect before its certificate expires. Otherwise a client that is never idle
//     would keep one connection for years, and be refused when its first certificate expires, although
//     it has renewed it.
//
// For the last rule, a connection is closed after three quarters of its certificate's lifetime, with the
// next response (in HTTP/2 by GOAWAY, so that requests in flight finish). A client whose certificate was
// not renewed can reconnect with the old one until that expires. Protocol upgrades are exempt.
func TendClients(srv *http.Server, now func() time.Time, tokenOwner func(*http.Request) (string, bool)) {
	srv.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, connInfoKey{}, &connInfo{opened: now(), conn: trackedConnOf(conn)})
	}
	next := srv.Handler
	srv.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		v, ok := r.Context().Value(connInfoKey{}).(*connInfo)
		if !ok {
			next.ServeHTTP(w, r)
			return
		}
		if v.conn != nil && v.conn.identity == nil && !v.conn.hasToken.Load() {
			owner, ok := tokenOwner(r)
			if !ok {
				w.Header().Set("Connection", "close")
			} else if err := v.conn.authenticate(owner); err != nil {
				TooManyRequests(w, err.Error())
				return
			}
		}
		if v.mustReconnect(r, now()) {
			w.Header().Set("Connection", "close")
		}
		if v.conn != nil && v.conn.identity != nil && v.conn.identity.Role == pki.RoleAgent {
			inFlight := &v.conn.owner.requests
			defer inFlight.Add(-1)
			if inFlight.Add(1) > maxNodeRequests {
				TooManyRequests(w, "this node's agent has too many requests in flight")
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// authenticate counts the connection as a client of the token's owner.
func (tc *trackedConn) authenticate(owner string) error {
	evicted, err := tc.limiter.admitByToken(tc, owner)
	if evicted != nil {
		_ = evicted.Close() // its owner notices that the connection is closed
	}
	tc.hasToken.Store(err == nil)
	return err
}

// TooManyRequests refuses a request in the form that Kubernetes clients understand. It
// also closes the connection: a client that does not stop must make a new handshake
// each time.
func TooManyRequests(w http.ResponseWriter, why string) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Retry-After", "1")
	w.Header().Set("Connection", "close")
	w.WriteHeader(http.StatusTooManyRequests)
	_, _ = w.Write(wire.FailureStatus(http.StatusTooManyRequests, "TooManyRequests", why)) // if it fails, the client has gone
}

func (v *connInfo) mustReconnect(r *http.Request, now time.Time) bool {
	if r.Header.Get("Upgrade") != "" || r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return false
	}
	cert := r.TLS.PeerCertificates[0]
	due := cert.NotAfter.Add(-cert.NotAfter.Sub(cert.NotBefore) / 4)
	return now.After(due) && v.opened.Before(due)
}
