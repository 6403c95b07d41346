package drill

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

// Kinds of Event, beside those that servers report.
const (
	eventFault    = "fault"
	eventHealed   = "healed"
	eventPod      = "pod"
	eventSilent   = "silent"
	eventNotReady = "not-ready"

	eventResponded = "responded" // although it should be unplugged
	eventVerdict   = "verdict"
	eventReplicas  = "replicas"
)

// Groups of lanes, in the order in which they are drawn.
const (
	groupWrites = iota
	groupReads
	groupWatches
	groupProbes
)

// Timeline is what happened when, on this machine's clock.
type Timeline struct {
	Start  time.Time `json:"start"`
	End    time.Time `json:"end"`
	Events []Event   `json:"events"`

	fault, faultEnd time.Time // zero before the fault
	lanes           []lane
	replicas        []ReplicaCount // of all the victim's workloads; only grows
}

// Event is one moment of a drill. Subject is a server or a node.
type Event struct {
	Kind    string    `json:"kind"`
	Subject string    `json:"subject"`
	Term    uint64    `json:"term,omitempty"`
	Time    time.Time `json:"time"`
	// Verdict is the new verdict on the node.
	Verdict wire.Verdict `json:"verdict,omitempty"`

	uncertainty time.Duration
}

// lane is the responses that one client got. Its slices only grow, so snapshots share them.
type lane struct {
	group      int
	name       string
	ok, failed []time.Time
}

// label is empty for events that are only evidence.
func (e Event) label() string {
	switch e.Kind {
	case eventFault:
		return "fault on " + e.Subject
	case wire.EventElected:
		return fmt.Sprintf("%s elected, term %d", e.Subject, e.Term)
	case wire.EventControllers:
		return "controllers start on " + e.Subject
	case eventPod:
		return "new pod runs on " + e.Subject
	case eventNotReady:
		return e.Subject + " NotReady"
	case eventVerdict:
		return e.Subject + " " + string(e.Verdict)
	case eventReplicas:
		return "all replicas Ready"
	case eventHealed:
		return e.Subject + " healthy"
	}
	return ""
}

func (t Timeline) has(kind string) bool {
	return slices.ContainsFunc(t.Events, func(e Event) bool { return e.Kind == kind })
}

// responses merges the lanes of a group. It begins with Start, so that it is never empty.
func (t Timeline) responses(group int) []time.Time {
	all := []time.Time{t.Start}
	for _, l := range t.lanes {
		if l.group == group {
			all = append(all, l.ok...)
		}
	}
	slices.SortFunc(all, time.Time.Compare)
	return all
}

func (t Timeline) laneGap(lane int, from time.Time) time.Duration {
	return gap(append([]time.Time{t.Start}, t.lanes[lane].ok...), from, t.End)
}

// recorder collects a Timeline. It is safe for concurrent use.
type recorder struct {
	mu       sync.Mutex
	timeline Timeline
}

func (r *recorder) change(f func(*Timeline)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(&r.timeline)
}

func (r *recorder) addLane(group int, name string) (index int) {
	r.change(func(t *Timeline) { index, t.lanes = len(t.lanes), append(t.lanes, lane{group: group, name: name}) })
	return index
}

func (r *recorder) response(lane int, err error) {
	r.change(func(t *Timeline) {
		if l := &t.lanes[lane]; err == nil {
			l.ok = append(l.ok, time.Now())
		} else {
			l.failed = append(l.failed, time.Now())
		}
	})
}

// probed is like response, but draws a failure where its request began.
func (r *recorder) probed(lane int, sent time.Time, err error) {
	if err == nil {
		r.response(lane, nil)
		return
	}
	r.change(func(t *Timeline) { t.lanes[lane].failed = append(t.lanes[lane].failed, sent) })
}

// mark keeps the most precise report of each event that surely happened during this round.
func (r *recorder) mark(e Event) {
	r.change(func(t *Timeline) {
		switch i := slices.IndexFunc(t.Events, func(o Event) bool { return o.Kind == e.Kind && o.Subject == e.Subject && o.Term == e.Term }); {
		case e.Time.Add(-e.uncertainty).Before(t.Start):
		case i < 0:
			t.Events = append(t.Events, e)
		case e.uncertainty < t.Events[i].uncertainty:
			t.Events[i] = e
		}
	})
}

func (r *recorder) snapshot() (s Timeline) {
	r.change(func(t *Timeline) {
		s = *t
		s.Events, s.lanes = slices.Clone(t.Events), slices.Clone(t.lanes)
	})
	if s.End.IsZero() {
		s.End = time.Now()
	}
	slices.SortStableFunc(s.Events, func(a, b Event) int { return a.Time.Compare(b.Time) })
	return s
}
