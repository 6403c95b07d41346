package main

import (
	"fmt"
	"io"
	"sync"
	"time"
)

// threadCounts are the values of GOMAXPROCS that each test gets in turn.
var threadCounts = []int{1, 2, 16}

const (
	// turnLength is how long a quick test repeats in one process, which spreads the cost of starting that.
	turnLength = time.Second
	// maxFailures ends the search for a test, so that a broken one does not flood the log.
	maxFailures = 3
)

// turn is one process of a test.
type turn struct {
	subject        *subject
	threads, count int
}

// turnResult is what a turn has shown. It is zero after an interrupt.
type turnResult struct {
	runs    int
	took    time.Duration
	failure *failure
	skip    string // the reason, if the whole test was skipped
}

// fairQueue gives each test the same time: the next turn goes to the test that has used the least. Before that,
// each test gets one turn with each of threadCounts, even after the time is up. It is safe for concurrent use.
type fairQueue struct {
	start       time.Time
	duration    time.Duration
	perSubject  int // the limit of one test's processes, which is above 1 only if there are few tests
	maxClusters int

	mu       sync.Mutex
	changed  *sync.Cond
	subjects []*subject
	running  int
	clusters int // the running turns of the lanes clusters and alone
	closed   bool
	printed  time.Time
}

func newFairQueue(subjects []*subject, duration time.Duration, workers, maxClusters int) *fairQueue {
	q := &fairQueue{
		start:       time.Now(),
		duration:    duration,
		perSubject:  (workers + len(subjects) - 1) / len(subjects),
		maxClusters: maxClusters,
		subjects:    subjects,
		printed:     time.Now(),
	}
	q.changed = sync.NewCond(&q.mu)
	return q
}

// next waits for a turn. It returns false when the search is over.
func (q *fairQueue) next() (turn, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for !q.closed {
		if s := q.pickLocked(); s != nil {
			t := turn{subject: s, threads: threadCounts[s.turns%len(threadCounts)], count: max(s.count, 1)}
			s.turns++
			q.countLocked(s, 1)
			return t, true
		}
		if q.running == 0 {
			break
		}
		q.changed.Wait()
	}
	return turn{}, false
}

func (q *fairQueue) pickLocked() (best *subject) {
	timeIsUp := time.Since(q.start) >= q.duration
	for _, s := range q.subjects {
		switch {
		case s.retired(), s.running >= q.perSubject:
		case timeIsUp && !s.owesTurns():
		case s.tier.lane != computing && q.clusters >= q.maxClusters:
		case best == nil, s.precedes(best):
			best = s
		}
	}
	return best
}

func (q *fairQueue) countLocked(s *subject, change int) {
	s.running += change
	q.running += change
	if s.tier.lane != computing {
		q.clusters += change
	}
}

// finish takes the result of a turn.
func (q *fairQueue) finish(t turn, r turnResult) {
	q.mu.Lock()
	defer q.mu.Unlock()
	defer q.changed.Broadcast()
	s := t.subject
	q.countLocked(s, -1)
	s.spent += r.took
	s.runs += r.runs
	s.skip = r.skip
	if r.failure != nil {
		s.failures = append(s.failures, *r.failure)
	}
	if r.runs > 0 && r.took > 0 {
		s.count = int(turnLength * time.Duration(r.runs) / r.took)
	}
}

// close ends the search early.
func (q *fairQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.changed.Broadcast()
}

// printProgress prints a line, unless it has just done so.
func (q *fairQueue) printProgress(w io.Writer) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if time.Since(q.printed) < progressEvery {
		return
	}
	q.printed = time.Now()
	var runs, failures, owed int
	for _, s := range q.subjects {
		runs += s.runs
		failures += len(s.failures)
		if s.owesTurns() {
			owed += len(threadCounts) - s.turns
		}
	}
	fmt.Fprintf(w, "%v of %v: %d runs, %d failures, %d required turns left\n",
		time.Since(q.start).Round(time.Second), q.duration, runs, failures, owed)
}
