package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/fsm"
)

// clock is this server's copy of the cluster time. It runs by the monotonic clock, plus the steps
// that are recorded in the state. So a step takes effect together with its record, and no jump of
// a wall clock moves it by itself. timekeeper.go sets it.
type clock struct {
	store *fsm.Store
	known chan struct{} // closed once the clock was set; until then it counts from the last command
	once  sync.Once

	mu      sync.Mutex
	base    time.Time     // cluster time
	at      time.Time     // when it was that; only its monotonic reading counts
	record  *fsm.Object   // of the steps that base includes
	offset  time.Duration // their sum
	pending time.Duration // a step that this leader has proposed, until it is applied
}

func newClock(store *fsm.Store) *clock {
	return &clock{store: store, known: make(chan struct{}), base: time.Unix(0, 0), at: time.Now()}
}

// now is never before the last command.
func (c *clock) now() time.Time {
	now, _ := c.read()
	return now
}

// read returns the time, and the sum of the steps that it includes.
func (c *clock) read() (time.Time, time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.readLocked()
	return now, c.offset
}

func (c *clock) readLocked() time.Time {
	view, at := c.store.View(), time.Now()
	c.base, c.at = c.base.Add(at.Sub(c.at)), at
	if record := view.Get(fsm.StepsKey); record != c.record {
		offset := view.Steps().Offset
		c.base = c.base.Add(offset - c.offset)
		c.record, c.offset, c.pending = record, offset, 0
	}
	committed := view.Time()
	if !committed.After(c.base) {
		return c.base
	}
	if committed.Sub(c.base) > time.Second { // less is the effect of slewing back, which must last
		c.base = committed
	}
	return committed
}

// mark is a reading of the clock that other clocks are compared with. It runs on by itself,
// because a command may move the clock during the comparison.
type mark struct {
	base, at time.Time
	offset   time.Duration // the sum of the steps that it includes
}

func (c *clock) mark() mark {
	now, offset := c.read()
	return mark{base: now, at: time.Now(), offset: offset}
}

func (m mark) now() time.Time { return m.base.Add(time.Since(m.at)) }

// correct sets the clock to a mark plus a difference. It reports false, and does nothing, if a step
// was applied since the mark.
func (c *clock) correct(m mark, by time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readLocked()
	if c.offset != m.offset {
		return false
	}
	c.base = m.now().Add(by)
	return true
}

// stamp sets the time of a command. Commands that follow a step back in the log, before it is
// applied, must not bring the old time back.
func (c *clock) stamp(cmds []fsm.Command) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.readLocked()
	for i := range cmds {
		shift := min(c.pending, 0)
		if ops := cmds[i].Ops; len(ops) > 0 && ops[0].Key == fsm.StepsKey {
			shift = c.pending
		}
		cmds[i].Time = now.Add(shift).UnixNano()
	}
}

// announce notes a step before it is proposed. It reports false if the fate of an earlier one is
// still open.
func (c *clock) announce(step time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.readLocked(); c.pending != 0 {
		return false
	}
	c.pending = step
	return true
}

// withdraw forgets an announced step that will never be applied.
func (c *clock) withdraw() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pending = 0
}

func (c *clock) setKnown() { c.once.Do(func() { close(c.known) }) }

func (c *clock) isKnown() bool {
	select {
	case <-c.known:
		return true
	default:
		return false
	}
}

// Now is the cluster time: the median of the voters' wall clocks. It is for dates, and can jump
// in either direction; see fsm.Steps. Until KnowsTime it is this machine's wall clock.
func (n *Node) Now() time.Time {
	if !n.clock.isKnown() {
		return n.cfg.Wall().UTC()
	}
	return n.clock.now().UTC()
}

// KnowsTime reports whether this server has learned the cluster time since its start. That
// needs a leader.
func (n *Node) KnowsTime() bool { return n.clock.isKnown() }

type timeCheckKey struct{}

// WithTimeCheck is for a request that was authenticated before KnowsTime. Under the returned
// context, ReadIndex and Forward succeed only if the cluster time is known and check accepts it.
// Without a leader they fail as they always do.
func WithTimeCheck(ctx context.Context, check func(now time.Time) error) context.Context {
	return context.WithValue(ctx, timeCheckKey{}, check)
}

// checkTime runs the context's check, if it has one. The caller has found a leader, so the time
// is about to be known.
func (n *Node) checkTime(ctx context.Context) error {
	check, ok := ctx.Value(timeCheckKey{}).(func(time.Time) error)
	if !ok {
		return nil
	}
	if !n.clock.isKnown() {
		n.pauseUnder(ctx, n.clock.known, n.timing.Read)
	}
	if !n.clock.isKnown() {
		return fmt.Errorf("%w: it has not learned the cluster time from the leader: try another server", ErrNotReady)
	}
	return check(n.Now())
}
