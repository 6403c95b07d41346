package main

import (
	"context"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/scripts/machines"
)

const (
	requestInterval = 25 * time.Millisecond
	// requestTimeout is below TCP's first retransmission, so a lost SYN is a failed request.
	requestTimeout = 800 * time.Millisecond
)

// route is one way to the application. Its name is a row of the result.
type route struct {
	name string
	from *machines.Machine
	url  string
}

// requests is an open-loop load: a request that hangs delays no other. Each has its own connection.
type requests struct {
	stop func() // waits for those in flight

	mu      sync.Mutex
	failed  []failure
	slowest map[string]time.Duration // by route
}

type failure struct {
	route       string
	sent, ended time.Time
}

func startRequests(ctx context.Context, routes []route) *requests {
	sending, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	r := &requests{stop: func() { stop(); running.Wait() }, slowest: map[string]time.Duration{}}
	for _, to := range routes {
		running.Go(func() {
			for wait(sending, requestInterval) == nil {
				running.Go(func() { r.send(ctx, to) })
			}
		})
	}
	return r
}

func (r *requests) send(ctx context.Context, to route) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	sent := time.Now()
	_, err := to.from.Get(ctx, to.url)
	took := time.Since(sent)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.slowest[to.name] = max(r.slowest[to.name], took)
	if err != nil {
		r.failed = append(r.failed, failure{to.name, sent, time.Now()})
	}
}

// calmFor reports whether no request has failed for that long.
func (r *requests) calmFor(d time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.failed) == 0 || time.Since(r.failed[len(r.failed)-1].ended) >= d
}

// measure adds when each route's last failed request began. The requests must have stopped.
func (r *requests) measure(routes []route, cut time.Time, c *cutResult) {
	for _, to := range routes {
		c.times[to.name] = 0
	}
	for _, f := range r.failed {
		switch {
		case isKeepalived(f.route) && (f.ended.Before(cut) || f.sent.After(c.returned)): // the counts are Shepherd's
		case f.ended.Before(cut):
			c.failedBefore++
		case f.sent.After(c.returned):
			c.failedAfter++
		default:
			c.times[f.route] = max(c.times[f.route], f.sent.Sub(cut))
		}
	}
	if took, measured := r.slowest[viaProxy]; measured { // its requests are delayed, and do not fail
		c.times[viaProxy] = took
	}
}
