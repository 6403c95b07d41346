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

// sleeper is a cursor in WaitFor. The store's lock guards the list of them.
type sleeper struct {
	isUrgent func(resource string) bool
	until    uint64        // the revision that wakes it in any case
	woken    chan struct{} // closed when it leaves the list
}

// Wait returns nil when Next has events or an error to return, or the
// context's error, or Store.Err after the store has halted.
func (c *Cursor) Wait(ctx context.Context) error { return c.WaitFor(ctx, nil, 1) }

// WaitFor is Wait, but a cursor that has caught up sleeps until an urgent resource has changed, or maxUnread events
// have collected. Unlike after Ready, Next then returns all events. isUrgent runs while entries are applied, so it
// must be fast, and must not call the store. It may be nil if maxUnread is 1.
func (c *Cursor) WaitFor(ctx context.Context, isUrgent func(resource string) bool, maxUnread uint64) error {
	s := c.store
	for {
		me, err := c.beginSleep(isUrgent, maxUnread)
		if me == nil {
			return err
		}
		select {
		case <-me.woken:
		case <-ctx.Done():
			s.mu.Lock()
			defer s.mu.Unlock()
			s.wakeSleepersLocked(func(other *sleeper) bool { return other == me })
			return ctx.Err()
		}
	}
}

// beginSleep adds a sleeper to the store. If there is nothing to wait for, it returns nil and the result of WaitFor.
func (c *Cursor) beginSleep(isUrgent func(resource string) bool, maxUnread uint64) (*sleeper, error) {
	s := c.store
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.generation != s.generation || c.position < s.ring.last() {
		return nil, nil
	}
	if err := s.errLocked(); err != nil {
		return nil, err
	}
	me := &sleeper{isUrgent: isUrgent, until: c.position + maxUnread, woken: make(chan struct{})}
	s.sleepers = append(s.sleepers, me)
	return me, nil
}

// wakesFor reports whether the events of an entry end the wait.
func (w *sleeper) wakesFor(events []Event) bool {
	if len(events) > 0 && events[len(events)-1].Revision >= w.until {
		return true
	}
	previous := ""
	for i := range events {
		resource := events[i].Object.Key.Resource
		if resource != previous && w.isUrgent(resource) {
			return true
		}
		previous = resource
	}
	return false
}

// wakeSleepersLocked ends the wait of the selected sleepers.
func (s *Store) wakeSleepersLocked(selected func(*sleeper) bool) {
	kept := s.sleepers[:0]
	for _, w := range s.sleepers {
		if selected(w) {
			close(w.woken)
		} else {
			kept = append(kept, w)
		}
	}
	clear(s.sleepers[len(kept):])
	s.sleepers = kept
}
