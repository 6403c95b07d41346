package fsm

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
)

// TestCursorSleepsThroughOtherResources: it is woken by changes of its resource
// alone, misses none, and is not left behind by more of the others than are kept.
func TestCursorSleepsThroughOtherResources(t *testing.T) {
	cfg := DefaultConfig()
	cfg.RingBytes = 32 << 10
	m := newMachine(t, cfg)
	cursor, err := m.store.Cursor(0)
	if err != nil {
		t.Fatal(err)
	}
	woken := func(ready <-chan struct{}) bool {
		select {
		case <-ready:
			return true
		default:
			return false
		}
	}
	expect := func(want ...string) {
		t.Helper()
		events, err := cursor.Next(10)
		if err != nil {
			t.Fatal(err)
		}
		if len(events) != len(want) {
			t.Fatalf("%d events, want %v", len(events), want)
		}
		for i, e := range events {
			if e.Object.Key.Name != want[i] {
				t.Errorf("event %d is of %s, want %v", i, e.Object.Key, want)
			}
		}
	}
	others := 0
	other := func() {
		others++
		key := Key{Resource: "nodes", Name: fmt.Sprint(others)}
		m.must(Command{Ops: []Op{create(key, "n", string(make([]byte, 100)))}})
	}

	ready := cursor.Ready("pods")
	m.must(Command{Ops: []Op{create(pod("first"), "u", "x")}}) // the first of all events
	if !woken(ready) {
		t.Fatal("it sleeps through its own resource")
	}
	expect("first")

	ready = cursor.Ready("pods")
	for range 300 {
		other()
	}
	if woken(ready) {
		t.Fatal("another resource woke it")
	}
	if got, want := cursor.Position(), m.store.View().Revision(); got != want {
		t.Fatalf("it is at %d, want %d", got, want)
	}
	for range 300 {
		other()
	}
	m.must(Command{Ops: []Op{create(pod("second"), "u", "x")}})
	other()
	if !woken(ready) {
		t.Fatal("it was not woken after others")
	}
	if got, want := cursor.Position(), m.store.View().Revision()-2; got != want {
		t.Fatalf("it is at %d, want %d: before what it was woken for", got, want)
	}
	expect("second", fmt.Sprint(others))

	ready = cursor.Ready("pods")
	m.store.Halt(errors.New("for the test"))
	if !woken(ready) {
		t.Fatal("it is not woken by the end")
	}
	expect()
	if !woken(cursor.Ready("pods")) {
		t.Fatal("it waits for a store that has halted")
	}
}

func TestWaitForSleepsThroughWhatIsNotUrgent(t *testing.T) {
	const maxUnread = 4
	change := func(m *machine, resources ...string) {
		var ops []Op
		for i, resource := range resources {
			ops = append(ops, create(Key{Resource: resource, Name: fmt.Sprint(m.store.View().Revision(), "-", i)}, "u", "x"))
		}
		m.must(Command{Ops: ops})
	}
	for name, c := range map[string]struct {
		wake   func(*machine, context.CancelFunc)
		err    error
		events int
	}{
		"an urgent event":       {func(m *machine, _ context.CancelFunc) { change(m, "nodes", "pods") }, nil, 3},
		"enough other events":   {func(m *machine, _ context.CancelFunc) { change(m, "nodes", "nodes", "leases") }, nil, maxUnread},
		"the end of the caller": {func(_ *machine, cancel context.CancelFunc) { cancel() }, context.Canceled, 1},
		"the end of the store":  {func(m *machine, _ context.CancelFunc) { m.store.Halt(errors.New("for the test")) }, nil, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newMachine(t, DefaultConfig())
				cursor, err := m.store.Cursor(0)
				if err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				result := make(chan error, 1)
				go func() {
					result <- cursor.WaitFor(ctx, func(resource string) bool { return resource == "pods" }, maxUnread)
				}()
				synctest.Wait()
				change(m, "nodes")
				synctest.Wait()
				if len(result) > 0 {
					t.Fatal("another resource woke it")
				}

				c.wake(m, cancel)
				if err := <-result; !errors.Is(err, c.err) {
					t.Errorf("got %v, want %v", err, c.err)
				}
				if events, err := cursor.Next(10); err != nil || len(events) != c.events {
					t.Errorf("got %d events and %v, want %d", len(events), err, c.events)
				}
				if n := len(m.store.sleepers); n != 0 {
					t.Errorf("the store still has %d sleepers", n)
				}
			})
		})
	}
}

func TestTimeAtIsThatOfTheEntry(t *testing.T) {
	m := newMachine(t, DefaultConfig())
	first := m.store.View().Revision() + 1
	create := func(name string) Op {
		return Op{Verb: Create, Key: Key{Resource: "nodes", Name: name}, UID: name, Data: []byte("x")}
	}
	m.must(Command{Time: 100, Ops: []Op{create("a"), create("b")}})
	m.must(Command{Time: 200, Ops: []Op{create("c")}})
	for i, want := range []int64{100, 100, 200} {
		if at, known := m.store.TimeAt(first + uint64(i)); !known || at.UnixNano() != want {
			t.Errorf("event %d has the time %d, want %d", i, at.UnixNano(), want)
		}
	}
	for _, revision := range []uint64{first - 1, first + 3} {
		if _, known := m.store.TimeAt(revision); known {
			t.Errorf("revision %d has no event, but a time", revision)
		}
	}
}
