package fsm

import "testing"

// TestPreconditionsAreChecked: the operation itself is valid, so only the preconditions can refuse it.
func TestPreconditionsAreChecked(t *testing.T) {
	live, deleting, missing := pod("live"), pod("deleting"), pod("missing")
	const created, changed = 1, 2 // the revisions of live
	for name, c := range map[string]struct {
		pre  Precondition
		want Code
	}{
		"absent":                {Precondition{Key: missing, Absent: true}, OK},
		"absent, but exists":    {Precondition{Key: live, Absent: true}, Conflict},
		"exists":                {Precondition{Key: deleting}, OK},
		"exists, but is absent": {Precondition{Key: missing}, Conflict},
		"same UID":              {Precondition{Key: live, UID: "u1"}, OK},
		"other UID":             {Precondition{Key: live, UID: "u0"}, Conflict},
		"same revision":         {Precondition{Key: live, Revision: changed}, OK},
		"older revision":        {Precondition{Key: live, Revision: created}, Conflict},
		"live":                  {Precondition{Key: live, Live: true}, OK},
		"live, but deleting":    {Precondition{Key: deleting, Live: true}, Conflict},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, DefaultConfig())
			m.must(Command{Ops: []Op{create(live, "u1", "one")}})
			m.must(Command{Ops: []Op{update(live, "u1", "two")}})
			m.must(Command{Ops: []Op{create(deleting, "u2", "one")}})
			m.must(Command{Ops: []Op{{Verb: Update, Key: deleting, UID: "u2", Deleting: true, Data: []byte("two")}}})

			holds := Precondition{Key: pod("new"), Absent: true}
			r := m.one(Command{Pre: []Precondition{holds, c.pre}, Ops: []Op{create(pod("new"), "u3", "one")}})
			if r.Code != c.want || r.Code == Conflict && r.FailedKey != c.pre.Key {
				t.Errorf("got %v for %s, want %v", r.Code, r.FailedKey, c.want)
			}
			if applied := m.store.View().Get(pod("new")) != nil; applied != (c.want == OK) {
				t.Errorf("the operation was applied: %v", applied)
			}
		})
	}
}
