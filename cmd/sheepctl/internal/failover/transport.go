package failover

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
)

const (
	// How old the last probe may be. A read can be sent again, a write cannot. An upgrade
	// always gets a new probe: `sheepctl proxy` dials it after RoundTrip has returned.
	readProbeAge  = time.Second
	writeProbeAge = 100 * time.Millisecond
	// stallTime is how long a request waits for its response before its server is probed again.
	stallTime = 2 * time.Second
	// A read that has run for suspectTime may have exhausted the memory of the server that died.
	// That server then gets restartTime to return.
	suspectTime = 500 * time.Millisecond
	restartTime = 10 * time.Second
)

// localPaths are about the server that is asked, and work without a leader.
var localPaths = []string{"/readyz", "/livez", "/healthz", "/metrics", "/version", wire.PathStatus, wire.PathMeet, backup.PathReport, backup.PathPassphrase}

// Wrap is for rest.Config.Wrap. A write, or the start of a command in a pod, goes to a
// second server only if the first one cannot have acted on it: there was no connection,
// or the server refused it with wire.HeaderUnavailable. A read never goes to a third server
// after two have failed with it.
//
// Invariant: failover never applies a write twice. Each server gives a request an ID of its own, so the
// cluster cannot recognize a copy that arrives through another server. If the outcome is unknown, the user
// gets the error.
func (p *Pool) Wrap(next http.RoundTripper) http.RoundTripper { return &transport{p, next} }

type transport struct {
	pool *Pool
	next http.RoundTripper
}

// WrappedRoundTripper lets client-go find the dialer and the TLS settings.
func (t *transport) WrappedRoundTripper() http.RoundTripper { return t.next }

// RoundTrip sends the request to a server of the pool.
func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if !slices.Contains(t.pool.addresses, req.URL.Host) && !slices.Contains(t.pool.addresses, req.URL.Host+":443") {
		return t.next.RoundTrip(req) // a redirect to somewhere else
	}
	c := &call{pool: t.pool, next: t.pool.guard.Wrap(t.next), req: req.Clone(req.Context()), choose: t.pool.serving}
	if slices.ContainsFunc(localPaths, func(p string) bool { return strings.HasPrefix(req.URL.Path, p) }) {
		c.choose = t.pool.alive
	}
	maxAge := writeProbeAge
	switch {
	case isUpgrade(req):
		maxAge = 0
	case isRead(req):
		maxAge, c.read = readProbeAge, true
	}
	address, err := c.choose(req.Context(), maxAge)
	if err != nil {
		if req.Body != nil {
			_ = req.Body.Close() // nothing was read
		}
		return nil, err
	}
	if err := bufferBody(c.req); err != nil {
		return nil, err
	}
	return c.do(address, len(t.pool.addresses))
}

// isUpgrade also recognizes requests whose Upgrade header a later transport adds.
func isUpgrade(req *http.Request) bool {
	for name := range req.Header {
		switch http.CanonicalHeaderKey(name) {
		case "Upgrade", "Sec-Websocket-Protocol", "X-Stream-Protocol-Version":
			return true
		}
	}
	return false
}

// bufferBody makes a small body repeatable. Uploads stay streams and are sent once.
func bufferBody(req *http.Request) error {
	if req.Body == nil || req.GetBody != nil || req.ContentLength <= 0 || req.ContentLength > wire.MaxBody {
		return nil
	}
	data, err := io.ReadAll(req.Body)
	if err = errors.Join(err, req.Body.Close()); err != nil {
		return fmt.Errorf("read the request body: %w", err)
	}
	req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(data)), nil }
	req.Body, err = req.GetBody()
	return err
}

// call is one request with all its attempts.
type call struct {
	pool   *Pool
	next   http.RoundTripper
	req    *http.Request
	read   bool
	choose func(context.Context, time.Duration) (string, error)
}

func (c *call) do(address string, retries int) (*http.Response, error) {
	ctx := c.req.Context()
	repeatable := c.req.Body == nil || c.req.Body == http.NoBody || c.req.GetBody != nil
	for ; ; retries-- {
		began := time.Now()
		resp, sent, err := c.attempt(address)
		suspect := c.read && sent && err != nil && !errors.Is(err, errStalled) && time.Since(began) >= suspectTime
		if ctx.Err() != nil || errors.Is(err, errSuspect) || err == nil && resp.StatusCode != http.StatusServiceUnavailable && resp.StatusCode != http.StatusGatewayTimeout {
			return resp, err
		}
		refused := err == nil && resp.Header.Get(wire.HeaderUnavailable) == "true"
		safe := c.read || refused || err != nil && !sent
		if err != nil && !safe && !isUpgrade(c.req) {
			err = fmt.Errorf("server %s did not respond, so the change may or may not have been made; check before you repeat it: %w", address, err)
		}
		// If the server still passes its probe, the failure is the request's own.
		other, noServer := c.choose(ctx, 0)
		if !safe || !repeatable || retries == 0 || noServer != nil || other == address {
			return resp, err
		}
		if err == nil {
			_ = resp.Body.Close() // the next response replaces it
		}
		if suspect {
			c.pool.awaitReturn(ctx, address)
		}
		if c.req.GetBody != nil {
			if c.req.Body, err = c.req.GetBody(); err != nil {
				return nil, err
			}
		}
		address = other
	}
}

// attempt sends the request to one server, and reports whether any of it may have left.
func (c *call) attempt(address string) (*http.Response, bool, error) {
	var sent atomic.Bool
	ctx, abort := context.WithCancelCause(httptrace.WithClientTrace(c.req.Context(), &httptrace.ClientTrace{
		GotConn:          func(httptrace.GotConnInfo) { sent.Store(true) },
		WroteHeaderField: func(string, []string) { sent.Store(true) }, // SPDY reports no connection
	}))
	req := c.req.Clone(ctx)
	req.URL.Host, req.Host = address, ""

	waiting, responded := context.WithCancel(c.req.Context())
	aborted := make(chan bool, 1)
	go func() {
		moved := c.awaitMove(waiting, address, func() bool { return c.read || !sent.Load() })
		if moved {
			abort(errStalled)
		}
		aborted <- moved
	}()
	resp, err := c.next.RoundTrip(req)
	responded()
	if <-aborted && !errors.Is(err, errSuspect) {
		if err == nil {
			_ = resp.Body.Close() // it cannot be read any more
		}
		err = fmt.Errorf("timeout waiting for server %s: %w", address, errStalled)
	}
	if err != nil {
		abort(nil)
		return nil, sent.Load(), err
	}
	if resp.StatusCode != http.StatusSwitchingProtocols { // that body is the connection itself
		resp.Body = releasingBody{resp.Body, func() { abort(nil) }}
	}
	return resp, true, nil
}

// awaitMove returns true when the pool has left the server while the request can still move.
func (c *call) awaitMove(ctx context.Context, address string, movable func() bool) bool {
	for movable() {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(stallTime):
		}
		if other, err := c.choose(ctx, readProbeAge); err == nil && other != address {
			return movable()
		}
	}
	return false
}

// releasingBody releases the context of an attempt.
type releasingBody struct {
	io.ReadCloser
	release context.CancelFunc
}

// Close closes the body.
func (b releasingBody) Close() error {
	defer b.release()
	return b.ReadCloser.Close()
}
