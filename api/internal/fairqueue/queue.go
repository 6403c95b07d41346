package fairqueue

import (
	"context"
	"slices"
	"sync"
)

// Queue lets few do something at a time, so that something is left for everybody else:
// processors for consensus, heartbeats and short requests, or room in the log. Those who
// wait come in turn by their flow, and within it by who they are: many requests of one
// client are no more than one of another. It is safe for concurrent use.
type Queue struct {
	metrics *Metrics

	mu          sync.Mutex
	free        int // guarded by mu, as what follows
	flows       [NumFlows]flowQueue
	virtualTime uint64 // where the flow was that had the last turn
}

// flowQueue is who waits in one flow.
type flowQueue struct {
	pass       uint64                     // each turn moves the flow on by its step; the one that is behind is next
	waiting    map[string][]chan struct{} // by who waits, the first in front
	roundRobin []string                   // who waits, in the order in which they get a turn
}

func New(most int, m *Metrics) *Queue {
	t := &Queue{metrics: m, free: most}
	for f := range t.flows {
		t.flows[f].waiting = map[string][]chan struct{}{}
	}
	return t
}

// Acquire waits for a turn, or for the context's end. The turn lasts until end.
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

// release gives the turn to the next who waits.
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

// cancel ends a wait; a turn that was given meanwhile goes on to the next.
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

// push puts a wait at the end of its client's. A flow in which nobody has waited has saved
// up no turns: it begins where the others are.
func (l *flowQueue) push(payer string, ready chan struct{}, latest uint64) {
	if len(l.roundRobin) == 0 {
		l.pass = max(l.pass, latest)
	}
	if len(l.waiting[payer]) == 0 {
		l.roundRobin = append(l.roundRobin, payer)
	}
	l.waiting[payer] = append(l.waiting[payer], ready)
}

// pop takes the first wait of the client whose turn it is, which goes to the end of the line.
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

// remove takes a wait out, and reports false if it has had its turn.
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

// LargeBodyBytes is the size in bytes from which a body waits for memory, and is decoded in turn.
const LargeBodyBytes = 64 << 10

// takeTurn waits until the client may have size bytes decoded, and returns what
// ends that.
func (t *Queue) AcquireForBody(ctx context.Context, c Client, size int) (end func(), err error) {
	if size < LargeBodyBytes {
		return func() {}, nil
	}
	return t.Acquire(ctx, c)
}
