package distribution

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
)

// A registry, or the proxy before it, may limit the connections of a client, and refuse more: with 503 as nginx does,
// with 429, or with a reset. It does not say what the limit is, and other nodes may share it. So after a refusal each
// pull of this node keeps one connection to that host. A wrong guess costs only speed.

const (
	// crowdedTime is how long a refusal also holds for new pulls.
	crowdedTime = time.Minute
	// busyTimeout is how long after its last response a host that returns 503 counts as busy, and not as down.
	busyTimeout = 10 * time.Second
	// blindRetries follow a 503 of a host about which nothing is known. Other nodes need a moment to close their connections.
	blindRetries = 2
)

var refusalBackoff = backoff.Exponential{Base: 100 * time.Millisecond, Limit: 2 * time.Second}

// errYielded ends a download that gives its connection up. The blob's reader resumes it.
var errYielded = errors.New("the registry allows too few connections")

// hostLoad is what all pulls of the node know about one host.
type hostLoad struct {
	mu sync.Mutex
	// inFlight counts the requests until their responses are closed, and serving those of them that the host has accepted.
	inFlight, serving   int
	servedAt, refusedAt time.Time
}

func (s *State) loadOf(host string) *hostLoad {
	s.mu.Lock()
	defer s.mu.Unlock()
	load := lookup(s.loads, host)
	if load == nil {
		load = &hostLoad{}
		s.loads.Add(host, load)
	}
	return load
}

// hostUse is one pull's use of a host. hostLoad.mu guards it.
type hostUse struct {
	*hostLoad
	began time.Time
	open  int           // its requests in flight
	ended chan struct{} // closed and replaced when one of them ends
	// downloads counts the open responses that could yield, and have not.
	downloads int
}

func (u *hostUse) isCrowdedLocked() bool { return u.refusedAt.After(u.began.Add(-crowdedTime)) }

// acquire waits until the pull may send another request. It never waits for other pulls.
func (u *hostUse) acquire(ctx context.Context) error {
	for {
		u.mu.Lock()
		admitted, ended := u.open == 0 || !u.isCrowdedLocked(), u.ended
		if admitted {
			u.open++
			u.inFlight++
		}
		u.mu.Unlock()
		if admitted {
			return nil
		}
		select {
		case <-ended:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (u *hostUse) releaseLocked() {
	u.open--
	u.inFlight--
	close(u.ended)
	u.ended = make(chan struct{})
}

func (u *hostUse) release() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.releaseLocked()
}

// refused ends a request that has got 503, 429 or, as status 0, no response. It reports whether the host seems only busy.
func (u *hostUse) refused(status int) (busy bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.releaseLocked()
	u.refusedAt = time.Now()
	switch status {
	case http.StatusServiceUnavailable:
		return u.inFlight > 0 || time.Since(u.servedAt) < busyTimeout
	case http.StatusTooManyRequests:
		return u.serving > 0 // or else it is a rate limit, which the retrier handles
	}
	return u.inFlight > 0
}

// accepted wraps the body of a response, which holds its connection until it is closed.
func (u *hostUse) accepted(body io.ReadCloser, resumable bool) io.ReadCloser {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.serving++
	if resumable {
		u.downloads++
	}
	return &servedBody{ReadCloser: body, use: u, resumable: resumable}
}

type servedBody struct {
	io.ReadCloser
	use             *hostUse
	resumable       bool
	yielded, closed bool
}

// Read fails if the pull must close this connection, so that those who were refused get one.
func (b *servedBody) Read(p []byte) (int, error) {
	u := b.use
	u.mu.Lock()
	if b.resumable && u.downloads > 1 && u.isCrowdedLocked() {
		b.resumable, b.yielded = false, true
		u.downloads--
	}
	u.mu.Unlock()
	if b.yielded {
		return 0, errYielded
	}
	return b.ReadCloser.Read(p)
}

func (b *servedBody) Close() error {
	err := b.ReadCloser.Close()
	u := b.use
	u.mu.Lock()
	defer u.mu.Unlock()
	if b.closed {
		return err
	}
	b.closed = true
	if b.resumable {
		u.downloads--
	}
	u.serving--
	u.servedAt = time.Now()
	u.releaseLocked()
	return err
}

// resumableKey marks the context of a request whose reader handles errYielded.
type resumableKey struct{}

// connectionLimiter is the RoundTripper of one pull that applies all this.
type connectionLimiter struct {
	inner http.RoundTripper
	state *State

	mu   sync.Mutex
	uses map[string]*hostUse // by host
}

func (l *connectionLimiter) useOf(host string) *hostUse {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.uses[host] == nil {
		l.uses[host] = &hostUse{hostLoad: l.state.loadOf(host), began: time.Now(), ended: make(chan struct{})}
	}
	return l.uses[host]
}

// RoundTrip implements http.RoundTripper. It repeats a refused request for as long as the host serves others.
func (l *connectionLimiter) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx, use := req.Context(), l.useOf(req.URL.Scheme+"://"+req.URL.Host)
	for attempt := 0; ; attempt++ {
		if err := use.acquire(ctx); err != nil {
			return nil, err
		}
		resp, err := l.inner.RoundTrip(req)
		var status int
		var asked time.Duration
		if err == nil {
			status, asked = resp.StatusCode, retryAfter(resp.Header, time.Now(), 0)
		}
		isRefusal := status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests || isHangUp(err)
		switch {
		case isRefusal:
		case err != nil:
			use.release()
			return nil, err
		default:
			isDownload := status == http.StatusOK || status == http.StatusPartialContent
			resp.Body = use.accepted(resp.Body, isDownload && ctx.Value(resumableKey{}) != nil)
			return resp, nil
		}
		busy := use.refused(status)
		mayBeBusy := status == http.StatusServiceUnavailable && asked == 0 && attempt < blindRetries
		if req.Body != nil || asked > maxRetryDelay || !(busy || mayBeBusy) {
			return resp, err
		}
		if err == nil {
			resp.Body.Close()
		}
		if status == http.StatusTooManyRequests {
			asked = max(asked, retryDelays[0]) // it may be a rate limit
		}
		if !backoff.Sleep(ctx, max(asked, refusalBackoff.Delay(attempt))) {
			return nil, ctx.Err()
		}
	}
}

// isHangUp reports whether the host has refused or closed a connection.
func isHangUp(err error) bool {
	return errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) ||
		errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}
