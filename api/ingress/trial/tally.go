package trial

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

const (
	// HangTime is how long a request waits for its response's header before it counts as hung.
	HangTime = 1500 * time.Millisecond

	// maxRows limits the rows of paths. A route's own rows are always kept.
	maxRows = 256
	// sampleInterval is the time between the requests that are still compared on a row with a proof.
	sampleInterval = 250 * time.Millisecond
	// A probe that only the new pods fail is sent eagerProbes times in a round, until it has failed maxEagerProbes times.
	eagerProbes, maxEagerProbes = 7, 20
)

// Counts are those of one Tally, or a sum.
type Counts struct {
	// Requests is how many visitors have got a response from the new pods.
	Requests int   `json:"requests,omitempty"`
	Rows     []Row `json:"rows,omitempty"`
	// Tested is how many rows have had enough failures for a proof, on both sides together. Each was a chance for
	// a false one. The others need no correction (Tarone), so a scanner's paths do not hide a real fault.
	Tested int `json:"tested,omitempty"`
}

// Key names a group of requests, and one kind of failure.
type Key struct {
	Route string `json:"route"`
	// Prefix is a method and the start of a path, such as "GET /order". It is "" for the whole route.
	Prefix string `json:"prefix,omitempty"`
	// Hang selects the requests without a response, instead of those with an error.
	Hang bool `json:"hang,omitempty"`
	// Probe selects the sites' probes, instead of the visitors.
	Probe bool `json:"probe,omitempty"`
}

// A Row counts from the first failure of either revision. So a path that works, or does not exist, costs no memory.
type Row struct {
	Key
	New Side `json:"new"`
	Old Side `json:"old"`
	// Last is the latest failure of the new pods.
	Last Failure `json:"last,omitzero"`
}

// Side has the counts of one revision. Rejections are the responses with a status from 400 to 499.
// Only a row of hangs has Redirects, and it counts only prompt responses as either.
type Side struct {
	Requests   int `json:"requests"`
	Failures   int `json:"failures"`
	Rejections int `json:"rejections,omitempty"`
	Redirects  int `json:"redirects,omitempty"`
}

// Failure describes one failed request.
type Failure struct {
	Request string `json:"request"` // like Key.Prefix
	Status  int    `json:"status,omitempty"`
	// At is Report.Serving at that time.
	At time.Duration `json:"atNanos"`
}

func (r *Row) add(other Row) {
	r.New.add(other.New)
	r.Old.add(other.Old)
	if other.New.Failures > 0 && other.Last.At >= r.Last.At {
		r.Last = other.Last
	}
}

func (s *Side) add(other Side) {
	s.Requests += other.Requests
	s.Failures += other.Failures
	s.Rejections += other.Rejections
	s.Redirects += other.Redirects
}

func compareRows(a, b Row) int {
	rank := func(k Key) (n int) {
		if k.Probe {
			n += 2
		}
		if k.Hang {
			n++
		}
		return n
	}
	return cmp.Or(rank(a.Key)-rank(b.Key), cmp.Compare(a.Route, b.Route), cmp.Compare(a.Prefix, b.Prefix))
}

// Request is a request that the proxy assigns at random.
type Request struct {
	route string
	// prefixes begin with "", and end with the most specific one.
	prefixes []string
	probe    bool
}

// NewRequest takes the kind of a request, such as "GET /orders/*". That must be short, and safe to show.
func NewRequest(route, kind string, probe bool) Request {
	r := Request{route: route, prefixes: []string{""}, probe: probe}
	for i := strings.IndexByte(kind, '/') + 1; i < len(kind); i++ {
		if kind[i] == '/' {
			r.prefixes = append(r.prefixes, kind[:i])
		}
	}
	r.prefixes = append(r.prefixes, kind)
	return r
}

func (r Request) key(prefix string, hang bool) Key {
	return Key{Route: r.route, Prefix: prefix, Hang: hang, Probe: r.probe}
}

// A Tally makes the Counts of one proxy. Its times are like Report.Serving. The zero value is ready for use.
// It is not safe for concurrent use.
type Tally struct {
	rows             map[Key]*Row
	requests, tested int
	nextSample       time.Duration
}

// Admits reports whether a request takes part in a trial. It must be called before the request is assigned.
//
// Once a row has a proof, only a few of its requests do, and the old pods get the others. That limits the harm until
// the leader acts. The few let the leader reach the same proof, or show that a slow start has ended.
func (t *Tally) Admits(r Request, now time.Duration) bool {
	proven := slices.ContainsFunc(r.prefixes, func(prefix string) bool {
		return t.isProven(r.key(prefix, false)) || t.isProven(r.key(prefix, true))
	})
	if !proven {
		return true
	}
	if now < t.nextSample {
		return false
	}
	t.nextSample = now + sampleInterval
	return true
}

func (t *Tally) isProven(key Key) bool {
	row := t.rows[key]
	return row != nil && proves(row.Hang, row.New, row.Old, t.tested)
}

// Probes returns how often each probe is to be sent now. While only the new pods fail one, more probes reach a proof
// before more visitors do.
func (t *Tally) Probes() int {
	for key, row := range t.rows {
		alwaysFails := !key.Hang && row.New.Failures == row.New.Requests && isWorse(false, row.New, row.Old)
		if key.Probe && alwaysFails && row.New.Requests < maxEagerProbes {
			return eagerProbes
		}
	}
	return 1
}

// Suspects reports whether the new pods look worse on some row, although that may be chance.
func (t *Tally) Suspects() bool { return t.Counts().suspects() }

// Hung counts a request that has had no response for HangTime, or has timed out.
func (t *Tally) Hung(r Request, isNew bool, now time.Duration) {
	t.count(r, true, isNew, Side{Requests: 1, Failures: 1}, Failure{At: now})
}

// Responded counts a response. A late one comes after Hung, and shows that the pod is only slow.
func (t *Tally) Responded(r Request, isNew, late bool, status int, now time.Duration) {
	wait := Side{Requests: 1}
	switch {
	case late:
	case status/100 == 3:
		wait.Redirects = 1
	case status/100 == 4:
		wait.Rejections = 1
	}
	t.count(r, true, isNew, wait, Failure{})
	outcome := Side{Requests: 1}
	if routetable.IsError(status) {
		outcome.Failures = 1
	} else if status/100 == 4 {
		outcome.Rejections = 1
	}
	t.count(r, false, isNew, outcome, Failure{Status: status, At: now})
	if isNew && !r.probe {
		t.requests++
	}
}

func (t *Tally) count(r Request, hang, isNew bool, outcome Side, failure Failure) {
	failure.Request = r.prefixes[len(r.prefixes)-1]
	for _, prefix := range r.prefixes {
		key := r.key(prefix, hang)
		row := t.rows[key]
		if row == nil && outcome.Failures > 0 {
			row = t.open(key)
		}
		switch {
		case row == nil:
			continue
		case isNew:
			row.New.add(outcome)
			if outcome.Failures > 0 {
				row.Last = failure
			}
		default:
			row.Old.add(outcome)
		}
		if outcome.Failures > 0 && row.New.Failures+row.Old.Failures == minFailures {
			t.tested++
		}
	}
}

// open returns nil if all rows are in use, and each says something against the new pods.
func (t *Tally) open(key Key) *Row {
	if t.rows == nil {
		t.rows = map[Key]*Row{}
	}
	if len(t.rows) >= maxRows {
		t.evict(func(row *Row) bool { return !isWorse(row.Hang, row.New, row.Old) })
		if len(t.rows) > maxRows*3/4 {
			t.evict(func(row *Row) bool { return row.New.Failures < 2 })
		}
	}
	if len(t.rows) >= maxRows && key.Prefix != "" {
		return nil
	}
	t.rows[key] = &Row{Key: key}
	return t.rows[key]
}

func (t *Tally) evict(useless func(*Row) bool) {
	maps.DeleteFunc(t.rows, func(key Key, row *Row) bool { return key.Prefix != "" && useless(row) })
}

// Counts returns a copy, in no particular order.
func (t *Tally) Counts() Counts {
	c := Counts{Requests: t.requests, Tested: t.tested}
	for _, row := range t.rows {
		c.Rows = append(c.Rows, *row)
	}
	return c
}
