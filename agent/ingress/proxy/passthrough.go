package proxy

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// maxHelloBytes limits the start of a TLS connection that is searched for the server name.
const maxHelloBytes = 32 << 10

// passThrough serves a connection whose server name has a Passthrough. It reports false if the
// proxy is to end TLS itself. Then the connection can be read again from its start.
func (s *Server) passThrough(c *conn, r *routes, l *listener) bool {
	began := time.Now()
	if c.SetReadDeadline(began.Add(r.limits.HeaderTimeout)) != nil {
		return true
	}
	name := peekServerName(c)
	if time.Since(began) >= r.limits.HeaderTimeout || c.SetReadDeadline(time.Time{}) != nil {
		return true
	}
	to := l.passthrough(name)
	if to == nil {
		return false
	}
	status, written := http.StatusForbidden, int64(0)
	if !c.excess && admitsSource(&to.Sources, c.peer) {
		backend, e, err := dialBackend(r.backends.Get(to.Backend))
		status = http.StatusSwitchingProtocols
		if err != nil {
			status = http.StatusBadGateway
		}
		o := outcome{status: status, responder: routetable.ByBackend, endpoint: e, waited: time.Since(began)}
		to.traffic.add(o, time.Now())
		if err != nil {
			s.log.error("TLS passthrough of " + to.Route + ": " + err.Error())
		} else {
			written = relay(c, backend, r.limits.StallTimeout)
		}
	}
	to.counters.add(status, written, time.Since(began))
	return true
}

// passthrough returns that of a server name, or nil.
func (l *listener) passthrough(name string) *passthrough {
	for h := range l.router.Hosts(name) {
		return l.host(h.Key()).passthrough
	}
	return nil
}

// helloConn lets crypto/tls read a connection's start, and drops its alert.
type helloConn struct {
	net.Conn
	from io.Reader
}

func (c helloConn) Read(p []byte) (int, error)  { return c.from.Read(p) }
func (c helloConn) Write(p []byte) (int, error) { return len(p), nil }

// peekServerName returns the name in the ClientHello, or "". It consumes nothing.
func peekServerName(c *conn) (name string) {
	var seen bytes.Buffer
	config := &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		name = strings.ToLower(hello.ServerName)
		return nil, errors.New("only the name is needed")
	}}
	_ = tls.Server(helloConn{c, io.TeeReader(io.LimitReader(c, maxHelloBytes), &seen)}, config).Handshake() // it always fails
	c.ahead = append(seen.Bytes(), c.ahead...)
	return name
}

// dialBackend also returns the last endpoint that it has tried, or nil.
func dialBackend(b *backend) (_ *net.TCPConn, last *endpoint, err error) {
	err = errNoEndpoint
	var left *endpoint // for an early try
	for tried := []*endpoint(nil); b != nil && len(exceptLeft(tried, left)) < maxSends; {
		e := b.pickAfter(tried, left)
		if e == nil {
			break
		}
		tried = append(tried, e)
		last = e
		dial := e.dial
		if len(tried) == 1 && b.hasWorking(tried) {
			dial = e.dialBriefly
		}
		var c net.Conn
		switch c, err = dial(context.Background(), &net.Dialer{Timeout: connectTimeout}); {
		case err == nil:
			return c.(*net.TCPConn), e, nil
		case errors.Is(err, errSilent):
			left = e
			e.probe()
		default:
			e.failing.Store(true)
		}
	}
	return nil, last, err
}

// relay copies in both directions until both have ended, and returns what the client got.
func relay(client *conn, backend *net.TCPConn, stallTimeout time.Duration) int64 {
	defer backend.Close()
	// The wrappers also keep io.Copy from splice(2), which the seccomp filter refuses.
	clientEnd := &tunnelEnd{ReadWriteCloser: client, tcp: client.tcp}
	backendEnd := &tunnelEnd{ReadWriteCloser: backend, tcp: backend}
	joinEnds(clientEnd, backendEnd, stallTimeout)
	var upload sync.WaitGroup
	upload.Go(func() { copyToEnd(backendEnd, clientEnd) })
	written := copyToEnd(clientEnd, backendEnd)
	neverCloses := time.AfterFunc(stallTimeout, clientEnd.resetAfterDelivery)
	defer neverCloses.Stop()
	upload.Wait()
	return written
}

// copyToEnd copies one direction of a tunnel. After an error, the ends have reset both sides.
func copyToEnd(to, from *tunnelEnd) int64 {
	written, err := io.Copy(to, from)
	if err == nil {
		_ = to.CloseWrite()
	}
	return written
}
