package api

import (
	"context"
	"slices"
	"sync"
)

// turns lets few do something at a time, so that something is left for everybody else:
// processors for consensus, heartbeats and short requests, or room in the log. Those who
// wait come in turn by their flow, and within it by who they are: many requests of one
// client are no more than one of another. It is safe for concurrent use.
type turns struct {
	metrics *flowMetrics

	mu     sync.Mutex
	free   int // guarded by mu, as what follows
	lines  [flows]line
	latest uint64 // where the flow was that had the last turn
}

// line is who waits in one flow.
type line struct {
	at      uint64                     // each turn moves the flow on by its step; the one that is behind is next
	waiting map[string][]chan struct{} // by who waits, the first in front
	next    []string                   // who waits, in the order in which they get a turn
}

func newTurns(most int, m *flowMetrics) *turns {
	t := &turns{metrics: m, free: most}
	for f := range t.lines {
		t.lines[f].waiting = map[string][]chan struct{}{}
	}
	return t
}

// begin waits for a turn, or for the context's end. The turn lasts until end.
func (t *turns) begin(ctx context.Context, c client) (end func(), err error) {
	t.mu.Lock()
	if t.free > 0 {
		t.free--
		t.mu.Unlock()
		return t.end, nil
	}
	mine := make(chan struct{})
	t.lines[c.flow].join(c.payer, mine, t.latest)
	t.mu.Unlock()
	defer t.metrics.wait(c.flow)()
	select {
	case <-mine:
		return t.end, nil
	case <-ctx.Done():
		t.leave(c, mine)
		return nil, ctx.Err()
	}
}

// end gives the turn to the next who waits.
func (t *turns) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	first := -1
	for f := range t.lines {
		if len(t.lines[f].next) > 0 && (first < 0 || t.lines[f].at < t.lines[first].at) {
			first = f
		}
	}
	if first < 0 {
		t.free++
		return
	}
	t.latest = t.lines[first].at
	t.lines[first].at += flowSteps[first]
	close(t.lines[first].pop())
}

// leave ends a wait; a turn that was given meanwhile goes on to the next.
func (t *turns) leave(c client, mine chan struct{}) {
	t.mu.Lock()
	left := t.lines[c.flow].leave(c.payer, mine)
	t.mu.Unlock()
	if !left {
		t.end()
	}
}

// idle returns the number of free slots.
func (t *turns) idle() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.free
}

// waitingFor returns the number of a client's queued requests.
func (t *turns) waitingFor(who string) (n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.lines {
		n += len(l.waiting[who])
	}
	return n
}

// join puts a wait at the end of its client's. A flow in which nobody has waited has saved
// up no turns: it begins where the others are.
func (l *line) join(who string, mine chan struct{}, latest uint64) {
	if len(l.next) == 0 {
		l.at = max(l.at, latest)
	}
	if len(l.waiting[who]) == 0 {
		l.next = append(l.next, who)
	}
	l.waiting[who] = append(l.waiting[who], mine)
}

// pop takes the first wait of the client whose turn it is, which goes to the end of the line.
func (l *line) pop() chan struct{} {
	who := l.next[0]
	l.next = l.next[1:]
	queue := l.waiting[who]
	if len(queue) == 1 {
		delete(l.waiting, who)
	} else {
		l.waiting[who] = queue[1:]
		l.next = append(l.next, who)
	}
	return queue[0]
}

// leave takes a wait out, and reports false if it has had its turn.
func (l *line) leave(who string, mine chan struct{}) bool {
	i := slices.Index(l.waiting[who], mine)
	if i < 0 {
		return false
	}
	l.waiting[who] = slices.Delete(l.waiting[who], i, i+1)
	if len(l.waiting[who]) == 0 {
		delete(l.waiting, who)
		l.next = slices.DeleteFunc(l.next, func(other string) bool { return other == who })
	}
	return true
}
