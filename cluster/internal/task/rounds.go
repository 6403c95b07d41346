package task

import (
	"context"
	"sync"
)

// Rounds coalesces concurrent queries, like singleflight, but every caller gets a result that
// is newer than its call. A caller that arrives during a round waits for the next one,
// together with all others that arrive meanwhile. It is safe for concurrent use.
//
// Invariant: nobody joins a round that has begun. Linearizable reads depend on it: such a round may have
// taken its commit index before a write that the caller has already seen acknowledged.
type Rounds struct {
	tasks *Group
	query func() (uint64, error) // runs one round; never twice at once
	pause func()                 // runs before each round, so that more callers can join it; nil: no pause

	mu      sync.Mutex
	next    *round // the round that has not begun yet
	running bool
}

type round struct {
	done  chan struct{}
	value uint64 // set before done is closed, as is err
	err   error
}

// NewRounds returns rounds that run query in the group. pause may be nil.
func NewRounds(t *Group, query func() (uint64, error), pause func()) *Rounds {
	return &Rounds{tasks: t, query: query, pause: pause}
}

// Join waits for a round that begins after the call.
func (r *Rounds) Join(ctx context.Context) (uint64, error) {
	r.mu.Lock()
	if r.next == nil {
		r.next = &round{done: make(chan struct{})}
	}
	mine := r.next
	if !r.running {
		if !r.tasks.Go(r.loop) {
			r.next = nil
			r.mu.Unlock()
			return 0, ErrStopped
		}
		r.running = true
	}
	r.mu.Unlock()
	select {
	case <-mine.done:
		return mine.value, mine.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// loop runs rounds as long as somebody waits.
func (r *Rounds) loop() {
	for r.hasWaiters() {
		if r.pause != nil {
			r.pause()
		}
		r.mu.Lock()
		now := r.next
		r.next = nil
		r.mu.Unlock()
		now.value, now.err = r.query()
		close(now.done)
	}
}

// hasWaiters ends the loop when nobody waits.
func (r *Rounds) hasWaiters() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running = r.next != nil
	return r.running
}
