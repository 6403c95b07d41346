package record

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/cluster/health/history"
)

const (
	// eventBytes limits all events together. Each also costs eventOverhead, as an object of the store.
	eventBytes    = 2 << 20
	eventOverhead = 300
	// maxText limits each text of an event, in bytes.
	maxText = 300
)

// event is stored as JSON.
type event struct {
	history.Event
	// Key is that of a finding, or the UID of a rollout's workload.
	Key      string `json:"key,omitempty"`
	Phase    string `json:"phase,omitempty"`    // of a finding
	Revision int64  `json:"revision,omitempty"` // of a rollout
	// Rejected says that a rollout's Detail has the proof for its rollback, and stays.
	Rejected bool `json:"rejected,omitempty"`
	// Hour is head.Hours at the last change.
	Hour uint64 `json:"hour"`

	predecessors int // how many events of the same finding came in quick succession before it
	// doubtedSince is since when the failure has outlasted its cause or a suspect, or zero.
	doubtedSince time.Time
}

// Line makes a text one short line that is safe for a terminal.
func Line(text string) string { return input.ShortLine(text, maxText) }

// save adds or updates an event.
func (r *Record) save(e *event) {
	if e.ID == "" {
		r.head.Events++
		e.ID = fmt.Sprintf("%08x", r.head.Events)
	}
	e.Subject = Line(e.Subject)
	e.Message = Line(e.Message)
	e.Detail = Line(e.Detail)
	e.Start = e.Start.UTC().Truncate(time.Millisecond)
	e.End = e.End.UTC().Truncate(time.Millisecond)
	if !e.End.IsZero() && e.End.Before(e.Start) { // the clock was set back
		e.Start = e.End
	}
	e.Hour = r.head.Hours
	r.events[e.ID] = e
	r.eventful = r.eventful || e.Repeats == 0 // flapping causes no writes of its own
	r.encode(eventPrefix+e.ID, e)
}

func (r *Record) forget(e *event) {
	delete(r.events, e.ID)
	r.put(eventPrefix+e.ID, nil)
}

// lasting returns the events of a kind that have not ended, by key.
func (r *Record) lasting(kind history.Kind) map[string]*event {
	open := map[string]*event{}
	for _, e := range r.events {
		if e.Kind == kind && e.End.IsZero() {
			open[e.Key] = e
		}
	}
	return open
}

func (r *Record) sizeOf(e *event) int { return len(r.objects[eventPrefix+e.ID]) + eventOverhead }

// trimEvents drops what has expired, and then what exceeds eventBytes.
func (r *Record) trimEvents() {
	size := 0
	for _, e := range r.events {
		if !e.End.IsZero() && r.expired(e.Hour) {
			r.forget(e)
		} else {
			size += r.sizeOf(e)
		}
	}
	if size <= eventBytes {
		return
	}
	for _, e := range r.mostExpendable() {
		if size <= eventBytes-eventBytes/50 { // so that not every new event needs a sort
			return
		}
		size -= r.sizeOf(e)
		r.forget(e)
		if e.Start.After(r.head.Dropped) {
			r.head.Dropped = e.Start
		}
	}
}

// mostExpendable orders events by max-min fairness: first those of the namespace that uses the most space, and
// there the oldest of the subject that uses the most. So a pod that flaps all night erases no outage of another.
// Findings that last are left out, because the next report would add them again.
func (r *Record) mostExpendable() []*event {
	events := slices.SortedFunc(maps.Values(r.events), func(a, b *event) int { return cmp.Compare(b.ID, a.ID) })
	events = slices.DeleteFunc(events, func(e *event) bool { return e.Kind == history.Finding && e.End.IsZero() })
	interleave := func(groupOf func(*event) string) {
		used := map[string]int{}
		position := map[*event]int{}
		for _, e := range events {
			group := groupOf(e)
			position[e] = used[group]
			used[group] += r.sizeOf(e)
		}
		slices.SortStableFunc(events, func(a, b *event) int { return position[a] - position[b] })
	}
	interleave(func(e *event) string { return string(e.Kind) + " " + e.Subject })
	interleave(func(e *event) string { return e.Namespace })
	slices.Reverse(events)
	return events
}
