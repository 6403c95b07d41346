// Package fairqueue limits the concurrency of API requests, and shares it fairly among clients. Queue
// makes requests wait, Limiter rejects them, and Turnstile protects Raft from bursts of runnable
// goroutines.
package fairqueue

import (
	"context"
	"slices"
	"sync"
)

// Queue is a concurrency limiter with weighted fair queuing across flows (stride scheduling), and
// round-robin among a flow's clients. It leaves CPU time for consensus and short requests, or keeps
// the leader's backlog short. Many requests of one client delay another client by one request. It is
// safe for concurrent use.
type Queue struct {
	metrics *Metrics

	mu          sync.Mutex
	free        int // guarded by mu, like the fields below
	flows       [NumFlows]flowQueue
	virtualTime uint64 // the pass of the flow that got the latest slot
}

// flowQueue holds the waiters of one flow.
type flowQueue struct {
	pass       uint64                     // grows by the stride with each slot; the lowest is served next
	waiting    map[string][]chan struct{} // FIFO queues by client
	roundRobin []string                   // the waiting clients, in the order of service
}

// New returns a queue with that many slots.
func New(most int, m *Metrics) *Queue {
	t := &Queue{metrics: m, free: most}
	for f := range t.flows {
		t.flows[f].waiting = map[string][]chan struct{}{}
	}
	return t
}

// Acquire waits for a slot, or returns the context's error. The caller must call end once.
func (t *Queue) Acquire(ctx context.Context, c Client) (end func(), err error) {
	t.mu.Lock()
	if t.free > 0 {
		t.free--
		t.mu.Unlock()
		return t.release, nil
	}
	ready := make(chan struct{})
	t.flows[c.Flow].push(c.Payer, ready, t.virtualTime)
	t.mu.Unlock()
	defer t.metrics.observeWait(c.Flow)()
	select {
	case <-ready:
		return t.release, nil
	case <-ctx.Done():
		t.cancel(c, ready)
		return nil, ctx.Err()
	}
}

// release passes a slot to the next waiter.
func (t *Queue) release() {
	t.mu.Lock()
	defer t.mu.Unlock()
	first := -1
	for f := range t.flows {
		if len(t.flows[f].roundRobin) > 0 && (first < 0 || t.flows[f].pass < t.flows[first].pass) {
			first = f
		}
	}
	if first < 0 {
		t.free++
		return
	}
	t.virtualTime = t.flows[first].pass
	t.flows[first].pass += strides[first]
	close(t.flows[first].pop())
}

// cancel removes a waiter. If it has got a slot meanwhile, that goes to the next.
func (t *Queue) cancel(c Client, ready chan struct{}) {
	t.mu.Lock()
	left := t.flows[c.Flow].remove(c.Payer, ready)
	t.mu.Unlock()
	if !left {
		t.release()
	}
}

// Idle returns the number of free slots.
func (t *Queue) Idle() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.free
}

// Waiting returns the number of a client's queued requests.
func (t *Queue) Waiting(payer string) (n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.flows {
		n += len(l.waiting[payer])
	}
	return n
}

// push appends a waiter to its client's queue. An idle flow saves no credit: it starts at the current
// virtual time.
func (l *flowQueue) push(payer string, ready chan struct{}, latest uint64) {
	if len(l.roundRobin) == 0 {
		l.pass = max(l.pass, latest)
	}
	if len(l.waiting[payer]) == 0 {
		l.roundRobin = append(l.roundRobin, payer)
	}
	l.waiting[payer] = append(l.waiting[payer], ready)
}

// pop removes the first waiter of the next client, and moves that client to the back.
func (l *flowQueue) pop() chan struct{} {
	payer := l.roundRobin[0]
	l.roundRobin = l.roundRobin[1:]
	queue := l.waiting[payer]
	if len(queue) == 1 {
		delete(l.waiting, payer)
	} else {
		l.waiting[payer] = queue[1:]
		l.roundRobin = append(l.roundRobin, payer)
	}
	return queue[0]
}

// remove removes a waiter, and reports false if it has already got a slot.
func (l *flowQueue) remove(payer string, ready chan struct{}) bool {
	i := slices.Index(l.waiting[payer], ready)
	if i < 0 {
		return false
	}
	l.waiting[payer] = slices.Delete(l.waiting[payer], i, i+1)
	if len(l.waiting[payer]) == 0 {
		delete(l.waiting, payer)
		l.roundRobin = slices.DeleteFunc(l.roundRobin, func(other string) bool { return other == payer })
	}
	return true
}

// LargeBodyBytes is the size from which a request body waits for memory, and for a slot to be decoded.
const LargeBodyBytes = 64 << 10

// AcquireForBody is Acquire for decoding a body of that size. A small one needs no slot.
func (t *Queue) AcquireForBody(ctx context.Context, c Client, size int) (end func(), err error) {
	if size < LargeBodyBytes {
		return func() {}, nil
	}
	return t.Acquire(ctx, c)
}
