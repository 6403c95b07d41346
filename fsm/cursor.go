package fsm

import (
	"context"
	"time"
)

// Cursor reads the events of a store in order. It is pulled, so a slow reader
// holds nothing up and is told when it was left behind. It is for one
// goroutine; it needs no closing.
type Cursor struct {
	store      *Store
	position   uint64
	generation uint64
	waited     *turn // what Ready returned last
}

// turn is the wait of cursors for the next change of one resource. Its fields are
// guarded by the store's lock.
type turn struct {
	came   chan struct{} // closed with the change, or when there will be none
	over   bool          // it is closed
	before uint64        // then: the last revision that they need not see
}

// Cursor returns a reader of the events with revisions above after. It returns
// ErrCompacted when some of those are gone, ErrFuture when this replica has
// not applied that revision, or Store.Err.
func (s *Store) Cursor(after uint64) (*Cursor, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if err := s.errLocked(); err != nil {
		return nil, err
	}
	if _, err := s.ring.after(after, 0); err != nil {
		return nil, err
	}
	return &Cursor{store: s, position: after, generation: s.generation}, nil
}

// TimeAt returns the cluster time of the entry that has made a revision. It is the same on every
// replica, however late that applies the entry. It reports false unless a cursor could read the event.
func (s *Store) TimeAt(rev uint64) (_ time.Time, known bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r := &s.ring
	if rev <= r.base.revision || rev > r.last() {
		return time.Time{}, false
	}
	return time.Unix(0, r.slots[r.head+int(rev-r.base.revision)-1].time).UTC(), true
}

// Position is the revision up to which every event was returned, or was one that
// Ready did not wait for.
func (c *Cursor) Position() uint64 {
	c.store.mu.RLock()
	defer c.store.mu.RUnlock()
	c.passLocked()
	return c.position
}

// passLocked goes by what came while the cursor waited for something else.
func (c *Cursor) passLocked() {
	switch {
	case c.waited == nil || c.generation != c.store.generation:
	case c.waited.over:
		c.position = max(c.position, c.waited.before)
		c.waited = nil
	default:
		c.position = c.store.ring.last()
	}
}

// Next returns up to max events without waiting; none when it has caught up.
// It returns ErrCompacted when it was left behind or a snapshot was installed.
func (c *Cursor) Next(max int) ([]Event, error) {
	c.store.mu.RLock()
	defer c.store.mu.RUnlock()
	if c.generation != c.store.generation {
		return nil, ErrCompacted
	}
	c.passLocked()
	events, err := c.store.ring.after(c.position, max)
	if err != nil {
		return nil, err
	}
	if n := len(events); n > 0 {
		c.position = events[n-1].Revision
	}
	return events, nil
}

// closed is what Ready returns when there is no need to wait.
var closed = func() chan struct{} {
	ch := make(chan struct{})
	close(ch)
	return ch
}()

// Ready returns a channel that is closed when Next may have a change of the
// resource, or an error. It can close early; ask for a new one after each Next,
// which passes over what else came meanwhile: thousands of agents watch their
// pods, and no Node that changes may wake them all.
func (c *Cursor) Ready(resource string) <-chan struct{} {
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	if c.generation != c.store.generation || c.position < c.store.ring.last() || c.store.errLocked() != nil {
		return closed
	}
	t := c.store.turns[resource]
	if t == nil {
		t = &turn{came: make(chan struct{})}
		c.store.turns[resource] = t
	}
	c.waited = t
	return t.came
}

// callLocked ends the wait for a resource. Its cursors need nothing up to before.
func (s *Store) callLocked(resource string, before uint64) {
	if t := s.turns[resource]; t != nil {
		t.over, t.before = true, before
		close(t.came)
		delete(s.turns, resource)
	}
}

// Wait returns nil when Next has events or an error to return, or the
// context's error, or Store.Err after the store has halted.
func (c *Cursor) Wait(ctx context.Context) error {
	for {
		c.store.mu.RLock()
		ready := c.generation != c.store.generation || c.position < c.store.ring.last()
		changed, err := c.store.changed, c.store.errLocked()
		c.store.mu.RUnlock()
		if ready {
			return nil
		}
		if err != nil {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
