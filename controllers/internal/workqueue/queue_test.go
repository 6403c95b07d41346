package workqueue

import (
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/fsm"
)

func TestQueueIsFairAndKeepsDeadlines(t *testing.T) {
	key := func(name string) fsm.Key { return fsm.Key{Namespace: name[:1], Name: name} }
	q := New()
	take := func(now time.Duration, limit int, want string) {
		t.Helper()
		var names []string
		for _, key := range q.Take(now, limit) {
			names = append(names, key.Name)
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("at %v: %q, want %q", now, got, want)
		}
	}
	q.AddAt(key("a1"), 3) // cancelled by Add
	for _, name := range []string{"a1", "a2", "a1", "a3", "b1"} {
		q.Add(key(name))
	}
	for _, at := range []time.Duration{7, 5, 9} {
		q.AddAt(key("c1"), at)
	}
	take(0, 3, "a1 b1 a2")
	take(4, 9, "a3")
	if at, ok := q.Next(); at != 5 || !ok {
		t.Errorf("next at %v, %v", at, ok)
	}
	take(5, 9, "c1")
	if _, ok := q.Next(); ok {
		t.Error("a deadline is left")
	}
}

func TestSweepPaysItsDebt(t *testing.T) {
	var s Sweep
	s.Grant(10)
	s.Grant(10)
	s.Spend(35)
	for tick, want := range []bool{false, false, true} {
		s.Grant(10)
		if s.Active() != want {
			t.Errorf("tick %d: active %v", tick, s.Active())
		}
	}
}
