package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
)

const (
	// maxLosses is how many servers may fail with the same read in flight.
	maxLosses = 2
	// lossMemory is how long such a failure counts, unless the read succeeds in between.
	lossMemory = time.Minute
)

var (
	// errStalled is the cause with which an attempt at a server that has stopped responding ends.
	errStalled = errors.New("the server has stopped responding")
	// errSuspect is wrapped by a Guard's refusal. Its text must not look like a broken connection,
	// which client-go would retry.
	errSuspect = errors.New("this read may be what stops them, so it is not sent to another server")
)

// Guard is a circuit breaker for reads that may crash servers. It counts failures across requests,
// because client-go and the dashboard repeat reads by themselves, and because one address can lead
// to all servers. The zero value is ready for concurrent use.
type Guard struct {
	mu     sync.Mutex
	losses map[string]losses // by readKey
}

// losses are the servers that failed with a read in flight.
type losses struct {
	servers []string
	last    time.Time
}

// Wrap is for rest.Config.Wrap, where there is no Pool. A Pool has its own Guard.
func (g *Guard) Wrap(next http.RoundTripper) http.RoundTripper { return &guarded{g, next} }

type guarded struct {
	guard *Guard
	next  http.RoundTripper
}

// WrappedRoundTripper lets client-go find the dialer and the TLS settings.
func (t *guarded) WrappedRoundTripper() http.RoundTripper { return t.next }

// RoundTrip sends the request, unless it is a read with which too many servers have failed.
func (t *guarded) RoundTrip(req *http.Request) (*http.Response, error) {
	if !isRead(req) {
		return t.next.RoundTrip(req)
	}
	if err := t.guard.refusal(req); err != nil {
		if req.Body != nil {
			_ = req.Body.Close() // nothing was read
		}
		return nil, err
	}
	var sent atomic.Bool
	resp, err := t.next.RoundTrip(req.WithContext(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{WroteHeaders: func() { sent.Store(true) }})))
	switch {
	case err != nil && sent.Load():
		return nil, t.guard.failed(req, err)
	case err != nil:
		return nil, err
	case resp.StatusCode >= http.StatusInternalServerError: // the server has not done the work
	case isStream(req): // every failure of a server breaks these
		t.guard.succeeded(req)
	default:
		resp.Body = &guardedBody{ReadCloser: resp.Body, guard: t.guard, req: req}
	}
	return resp, nil
}

func isRead(req *http.Request) bool {
	return (req.Method == http.MethodGet || req.Method == http.MethodHead) && !isUpgrade(req)
}

func isStream(req *http.Request) bool {
	query := req.URL.Query()
	return query.Has("watch") || query.Has("follow")
}

// readKey is the same for a read and its repetitions.
func readKey(req *http.Request) string {
	query := req.URL.Query()
	for _, name := range []string{"resourceVersion", "timeout", "timeoutSeconds"} {
		query.Del(name)
	}
	return req.URL.Path + "?" + query.Encode() + " " + req.Header.Get("Accept")
}

// refusal is nil if the read may be sent.
func (g *Guard) refusal(req *http.Request) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.losses, func(_ string, l losses) bool { return time.Since(l.last) >= lossMemory })
	l := g.losses[readKey(req)]
	if len(l.servers) < maxLosses {
		return nil
	}
	return fmt.Errorf("the servers at %s failed during the read of %s: %w. Run `sheepctl cluster status`, and check their logs for a crash or a lack of "+
		"memory; then ask for less at once, with a namespace, a selector or --chunk-size", strings.Join(l.servers, " and "), req.URL.Path, errSuspect)
}

// failed records a read that was sent and has ended with err, and returns the error to report.
func (g *Guard) failed(req *http.Request, err error) error {
	gaveUp := req.Context().Err() != nil && context.Cause(req.Context()) != errStalled
	if gaveUp || errors.As(err, new(http2.StreamError)) { // only a live server resets one stream
		return err
	}
	g.mu.Lock()
	if g.losses == nil {
		g.losses = map[string]losses{}
	}
	key := readKey(req)
	// Copies of a read that were in flight together are one failure.
	if l := g.losses[key]; len(l.servers) == 0 || l.servers[len(l.servers)-1] != req.URL.Host || time.Since(l.last) > readProbeAge/2 {
		g.losses[key] = losses{append(l.servers, req.URL.Host), time.Now()}
	}
	g.mu.Unlock()
	if refusal := g.refusal(req); refusal != nil {
		return refusal
	}
	return err
}

func (g *Guard) succeeded(req *http.Request) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.losses, readKey(req))
}

// guardedBody reports how a response ends: a large one is still being computed while it is sent.
type guardedBody struct {
	io.ReadCloser
	guard *Guard
	req   *http.Request
	ended atomic.Bool
}

// Read reads the body.
func (b *guardedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	switch {
	case err == nil || b.ended.Swap(true):
	case err == io.EOF:
		b.guard.succeeded(b.req)
	default:
		err = fmt.Errorf("the response of server %s broke off; run `sheepctl cluster status` before you repeat the command: %w", b.req.URL.Host, b.guard.failed(b.req, err))
	}
	return n, err
}

// Close closes the body. What a read returns afterwards is not the server's fault.
func (b *guardedBody) Close() error {
	b.ended.Store(true)
	return b.ReadCloser.Close()
}
