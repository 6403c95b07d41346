package fsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func firstByte(o *Object) string { return string(o.Data[:1]) }

func (m *machine) subscribe(topic Topic) *Subscription {
	m.t.Helper()
	cursor, err := m.store.Cursor(m.store.View().Revision())
	if err != nil {
		m.t.Fatal(err)
	}
	return cursor.Subscribe(topic, firstByte)
}

func signalled(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// A subscriber wakes exactly for its topic and misses nothing, however seldom it reads.
func TestSubscriptionFollowsItsTopic(t *testing.T) {
	for _, topic := range []Topic{{}, {Namespace: "a"}, {Name: "b"}, {Namespace: "a", Name: "b"}, {Partition: "a"}} {
		topic.Resource = "a"
		m, random := newMachine(t, DefaultConfig()), rand.New(rand.NewPCG(1, 2))
		letter := func() string { return string(rune('a' + random.IntN(2))) }
		prompt, late := m.subscribe(topic), m.subscribe(topic)
		var want []uint64
		for i := range 6 * maxBacklog {
			key, part := Key{letter(), letter(), letter()}, letter()
			op, was := create(key, "u", fmt.Sprint(part, i)), ""
			if old := m.store.View().Get(key); old != nil {
				op.Verb, was = Update, firstByte(old)
				if i%7 == 0 {
					op.Verb, op.Data, part = Delete, nil, ""
				}
			}
			mine := key.Resource == "a" && (topic.Namespace == "" || key.Namespace == "a") && (topic.Name == "" || key.Name == "b") &&
				(topic.Partition == "" || part == "a" || was == "a")
			ready := prompt.Ready()
			revision := m.must(Command{Ops: []Op{op}}).Revision
			events, err := prompt.Next(10)
			if err != nil || signalled(ready) != mine || (len(events) == 1) != mine || prompt.Position() != revision {
				t.Fatalf("%+v, %s: woken %v, %d events, at %d of %d: %v", topic, key, signalled(ready), len(events), prompt.Position(), revision, err)
			}
			if mine {
				want = append(want, revision)
			}
		}
		prompt.Close()
		var got []uint64
		for signalled(late.Ready()) {
			events, err := late.Next(7)
			if err != nil {
				t.Fatal(err)
			}
			for _, e := range events {
				if slices.Contains(want, e.Revision) {
					got = append(got, e.Revision)
				}
			}
		}
		late.Close()
		if !slices.Equal(got, want) || len(m.store.feeds) != 0 {
			t.Errorf("%+v: the late reader got %d of %d events; %d feeds are left", topic, len(got), len(want), len(m.store.feeds))
		}
	}
}

func TestSubscriptionEnds(t *testing.T) {
	cfg := DefaultConfig()
	cfg.RingBytes = 32 << 10
	m := newMachine(t, cfg)
	empty := m.snapshot()
	topic := Topic{Resource: "pods", Name: "0"}
	quiet, lagging := m.subscribe(Topic{Resource: "nodes"}), m.subscribe(topic)
	for i := range 100 {
		m.must(Command{Ops: []Op{create(pod(fmt.Sprint(i)), "u", "x")}})
	}
	if _, err := quiet.Next(1); err != nil {
		t.Errorf("events of other topics left it behind: %v", err)
	}
	if _, err := lagging.Next(1); !errors.Is(err, ErrCompacted) {
		t.Errorf("its event is gone, but Next returns %v", err)
	}
	ready := quiet.Ready()
	if err := m.store.Restore(reader(empty)); err != nil {
		t.Fatal(err)
	}
	if _, err := quiet.Next(1); !signalled(ready) || !errors.Is(err, ErrCompacted) {
		t.Errorf("after a snapshot: woken %v, %v", signalled(ready), err)
	}
	fresh := m.subscribe(topic)
	lagging.Close()
	m.must(Command{Ops: []Op{create(pod("0"), "u", "x")}})
	if events, err := fresh.Next(10); len(events) != 1 {
		t.Errorf("a subscriber from after the snapshot got %d events: %v", len(events), err)
	}
	ready = fresh.Ready()
	m.store.Halt(errors.New("for the test"))
	if !signalled(ready) {
		t.Error("it sleeps through a halt")
	}
}
