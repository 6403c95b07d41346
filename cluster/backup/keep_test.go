package backup

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/fsm"
)

func (c *steppedCluster) policy() *policy {
	p, err := readPolicy(c.state.Store.View())
	c.must(err)
	return p
}

func (c *steppedCluster) change(change Change) {
	p, err := c.policy().with(change, c.now)
	c.must(err)
	ops, err := p.ops(c.state.Store.View())
	c.must(err)
	for _, op := range ops {
		c.write(op)
	}
}

// storeCount writes the schedule as v0.10.0 does, which knows nothing of keepKey.
func (c *steppedCluster) storeCount(count int) {
	schedule := map[string]any{"version": 1, "intervalNanos": DefaultInterval, "keep": count, "passphrase": "secret"}
	op, err := putOp(c.state.Store.View(), policyKey, schedule)
	c.must(err)
	c.write(op)
}

func TestKeepAcrossReleases(t *testing.T) {
	c := newSteppedCluster(t)
	want := func(when, keep string, count int) {
		t.Helper()
		var stored struct{ Version, Keep int }
		c.must(json.Unmarshal(c.state.Store.View().Get(policyKey).Data, &stored))
		if got := c.policy().keep.String(); got != keep || stored.Version != 1 || stored.Keep != count {
			t.Errorf("%s: it keeps %s, and v0.10.0 reads %+v; want %s and %d", when, got, stored, keep, count)
		}
	}
	c.storeCount(28)
	want("the former default", "28,14d,8w", 28)
	c.change(Change{})
	want("after backup now", "28,14d,8w", 8*7*4)
	c.change(Change{Keep: new(2), KeepDays: 30})
	want("with days", "2,30d", 30*4)
	c.storeCount(30 * 4)
	want("after v0.10.0 has changed something else", "2,30d", 30*4)
	c.change(Change{Interval: new(time.Minute)})
	want("at the largest count that v0.10.0 accepts", "2,30d", 1000)
	c.storeCount(5)
	want("after --keep with v0.10.0", "5", 5)
	c.change(Change{Keep: new(28)})
	want("with a count alone", "28", 28)

	c.write(fsm.Op{Verb: fsm.Update, Key: keepKey, UID: c.state.Store.View().Get(keepKey).UID, Data: []byte(`{"version":2}`)})
	if _, err := readPolicy(c.state.Store.View()); err != errNewerSchedule {
		t.Errorf("a record of a newer release: %v", err)
	}
}

func TestWrongKeepIsRefused(t *testing.T) {
	for want, c := range map[string]Change{
		`"0" must be between`:     {Keep: new(0), KeepDays: 14},
		`"-1d" must be between`:   {Keep: new(1), KeepDays: -1},
		`"1001w" must be between`: {Keep: new(1), KeepWeeks: 1001},
		"need keep":               {KeepWeeks: 8},
	} {
		if _, err := (policy{}).with(c, time.Now()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}
