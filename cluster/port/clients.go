package port

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

const (
	// maxNodeRequests is how many requests the agent of one node may have under way,
	// watches included.
	maxNodeRequests = 1024
	// BodyPatience is how long a request's small body may take to arrive.
	BodyPatience = 10 * time.Second
)

type visitKey struct{}

// visit is one client's connection, with all requests on it.
type visit struct {
	opened time.Time
	guest  *guest // nil if it did not come through a Port
}

// TendClients makes sure that no client of an HTTP server takes more than its share:
//
//   - A client with neither certificate nor token gets one answer for each connection.
//     For the next one it has to connect again, and to wait in line for the handshake.
//     tokenOwner says whose token a request has; false means that it has no good one.
//   - An agent has at most maxNodeRequests requests under way.
//   - A client has to connect again before its certificate ends. Otherwise a client that
//     is never idle would use one connection for years. When its first certificate ends
//     the server would refuse it, although the client has a new one long since.
//
// For the last rule, a connection is closed after three quarters of its certificate's
// life, with the next answer (in HTTP/2 by GOAWAY, so that running requests go on). A
// client whose certificate was not renewed can connect again with the old one until that
// ends. Requests that upgrade to another protocol are left alone.
func TendClients(srv *http.Server, now func() time.Time, tokenOwner func(*http.Request) (string, bool)) {
	srv.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, visitKey{}, &visit{opened: now(), guest: guestOf(conn)})
	}
	next := srv.Handler
	srv.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		v, ok := r.Context().Value(visitKey{}).(*visit)
		if !ok {
			next.ServeHTTP(w, r)
			return
		}
		if v.guest != nil && v.guest.identity == nil && !v.guest.welcomed.Load() {
			owner, ok := tokenOwner(r)
			if !ok {
				w.Header().Set("Connection", "close")
			} else if err := v.guest.welcome(owner); err != nil {
				TooManyRequests(w, err.Error())
				return
			}
		}
		if v.outdated(r, now()) {
			w.Header().Set("Connection", "close")
		}
		if v.guest != nil && v.guest.identity != nil && v.guest.identity.Role == pki.RoleAgent {
			under := &v.guest.owner.requests
			defer under.Add(-1)
			if under.Add(1) > maxNodeRequests {
				TooManyRequests(w, "this node's agent has too many requests in flight")
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// welcome makes the guest a client of that name.
func (g *guest) welcome(owner string) error {
	goes, err := g.entrance.welcome(g, owner)
	if goes != nil {
		_ = goes.Close() // its owner hears of it
	}
	g.welcomed.Store(err == nil)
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

func (v *visit) outdated(r *http.Request, now time.Time) bool {
	if r.Header.Get("Upgrade") != "" || r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return false
	}
	cert := r.TLS.PeerCertificates[0]
	due := cert.NotAfter.Add(-cert.NotAfter.Sub(cert.NotBefore) / 4)
	return now.After(due) && v.opened.Before(due)
}

// ReadBody reads a small body, which has to arrive within BodyPatience.
func ReadBody(w http.ResponseWriter, r *http.Request, limit int64) ([]byte, error) {
	control := http.NewResponseController(w)
	if err := control.SetReadDeadline(time.Now().Add(BodyPatience)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return nil, err
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if err != nil {
		return nil, err
	}
	if err := control.SetReadDeadline(time.Time{}); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return nil, err
	}
	return body, nil
}
