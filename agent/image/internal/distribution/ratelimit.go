package distribution

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"
)

// retryDelays are the waits before a rate-limited request is sent again, unless Retry-After says more.
var retryDelays = []time.Duration{time.Second, 2 * time.Second, 4 * time.Second}

// maxRetryDelay is the longest Retry-After for which a pull waits. A longer one starts a cooldown.
const maxRetryDelay = 10 * time.Second

// retrier is a RoundTripper that waits out short rate limits. If the pull failed instead, its next
// attempt would begin with the first request again, and meet the same limit.
type retrier struct {
	inner http.RoundTripper
	// lock is held by the one request of the account that is being retried. Those of other
	// clients wait for it once they have been limited too.
	lock    chan struct{}
	limited *atomic.Bool
}

func (r retrier) acquire(ctx context.Context) error {
	select {
	case r.lock <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// RoundTrip implements http.RoundTripper.
func (r retrier) RoundTrip(req *http.Request) (*http.Response, error) {
	ctx := req.Context()
	if r.limited.Load() {
		if err := r.acquire(ctx); err != nil {
			return nil, err
		}
		<-r.lock
	}
	resp, err := r.inner.RoundTrip(req)
	for attempt, delay := range retryDelays {
		if err != nil || resp.StatusCode != http.StatusTooManyRequests || req.Body != nil {
			break
		}
		if delay = max(delay, retryAfter(resp.Header, time.Now(), 0)); delay > maxRetryDelay {
			break
		}
		resp.Body.Close()
		if attempt == 0 {
			r.limited.Store(true)
			if err := r.acquire(ctx); err != nil {
				return nil, err
			}
			defer func() { <-r.lock }()
		}
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		resp, err = r.inner.RoundTrip(req)
	}
	return resp, err
}

// retrying wraps rt for the requests of an account.
func (s *State) retrying(account string, rt http.RoundTripper) http.RoundTripper {
	s.mu.Lock()
	defer s.mu.Unlock()
	lock := lookup[chan struct{}](s.retryLocks, account)
	if lock == nil {
		lock = make(chan struct{}, 1)
		s.retryLocks.Add(account, lock)
	}
	return retrier{inner: rt, lock: lock, limited: new(atomic.Bool)}
}
