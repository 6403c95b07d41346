// Package clock keeps the cluster time, and decides how the voters' wall clocks move it.
package clock

import (
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/fsm"
)

// Clock is this server's copy of the cluster time. It runs by the monotonic clock, plus the steps
// that are recorded in the state. So a step takes effect together with its record, and no jump of
// a wall clock moves it by itself. It is safe for concurrent use.
type Clock struct {
	store *fsm.Store
	known chan struct{} // closed once the clock was set; until then it counts from the last command
	once  sync.Once

	mu      sync.Mutex
	base    time.Time     // cluster time
	at      time.Time     // when it was that; only its monotonic reading counts
	view    *fsm.View     // in which record was looked up
	record  *fsm.Object   // of the steps that base includes
	offset  time.Duration // their sum
	pending time.Duration // a step that this leader has proposed, until it is applied
}

// New returns a clock that counts from the store's last command until it is set.
func New(store *fsm.Store) *Clock {
	return &Clock{store: store, known: make(chan struct{}), base: time.Unix(0, 0), at: time.Now()}
}

// Now is never before the last command.
func (c *Clock) Now() time.Time {
	now, _ := c.Read()
	return now
}

// Read returns the time, and the sum of the steps that it includes.
func (c *Clock) Read() (time.Time, time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.readLocked()
	return now, c.offset
}

func (c *Clock) readLocked() time.Time {
	view, at := c.store.View(), time.Now()
	c.base, c.at = c.base.Add(at.Sub(c.at)), at
	if view != c.view { // one request reads the clock many times
		c.followStepsLocked(view)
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

// followStepsLocked adds the steps that are new in a view.
func (c *Clock) followStepsLocked(view *fsm.View) {
	c.view = view
	if record := view.Get(fsm.StepsKey); record != c.record {
		offset := view.Steps().Offset
		c.base = c.base.Add(offset - c.offset)
		c.record, c.offset, c.pending = record, offset, 0
	}
}

// Mark is a reading of the clock that other clocks are compared with. It runs on by itself,
// because a command may move the clock during the comparison.
type Mark struct {
	base, at time.Time
	Offset   time.Duration // the sum of the steps that it includes
}

// Mark takes a reading.
func (c *Clock) Mark() Mark {
	now, offset := c.Read()
	return Mark{base: now, at: time.Now(), Offset: offset}
}

// Now is the reading plus the time since then.
func (m Mark) Now() time.Time { return m.base.Add(time.Since(m.at)) }

// Correct sets the clock to a mark plus a difference. It reports false, and does nothing, if a step
// was applied since the mark.
func (c *Clock) Correct(m Mark, by time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readLocked()
	if c.offset != m.Offset {
		return false
	}
	c.base = m.Now().Add(by)
	return true
}

// Stamp sets the time of a command. Commands that follow a step back in the log, before it is
// applied, must not bring the old time back.
func (c *Clock) Stamp(cmds []fsm.Command) {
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

// BeginStep notes a step before it is proposed. It reports false if an earlier one is
// still in flight.
func (c *Clock) BeginStep(step time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readLocked()
	if c.pending != 0 {
		return false
	}
	c.pending = step
	return true
}

// CancelStep forgets a step that will never be applied.
func (c *Clock) CancelStep() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pending = 0
}

// Known is closed by SetKnown.
func (c *Clock) Known() <-chan struct{} { return c.known }

// SetKnown records that the clock has been set.
func (c *Clock) SetKnown() { c.once.Do(func() { close(c.known) }) }

// IsKnown reports whether the clock has been set.
func (c *Clock) IsKnown() bool {
	select {
	case <-c.known:
		return true
	default:
		return false
	}
}
