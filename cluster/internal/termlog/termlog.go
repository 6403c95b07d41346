// Package termlog keeps in memory what one server has seen of its latest leaders. Nothing can be replicated
// while a leader is missing, so the next leader collects these logs for the cluster's history.
package termlog

import (
	"slices"
	"sync"
	"time"
)

const (
	maxTerms = 64
	// causeLife is how long a cause can explain the end of a term. An older one has had no effect.
	causeLife = 30 * time.Second
	// briefReturn is how long a leader may be back without ending its loss. One that was frozen sends a last
	// heartbeat before it steps down.
	briefReturn = 3 * time.Second
)

// Cause is why a term has ended. Of several servers' opinions, the greatest is the most specific.
// Servers exchange these numbers.
type Cause int

// The causes.
const (
	Unknown Cause = iota
	Silent
	Restarted
	Dead
	DiskStalled
	HandedOver
	Partitioned
	Damaged
)

// Term is a term that has had a leader. Term 0 has none, and ends with the start of the process.
type Term struct {
	Number uint64 `json:"number"`
	Leader string `json:"leader"`
	// Began and Ended are when this server found and lost the leader.
	Began time.Time `json:"began"`
	Ended time.Time `json:"ended,omitzero"`
	Cause Cause     `json:"cause,omitempty"`
	// Unheard are the servers that did not respond while there was no leader after this one.
	Unheard []string `json:"unheard,omitempty"`
}

// Log is safe for concurrent use. Its methods do no I/O, so they delay no election.
type Log struct {
	mu     sync.Mutex
	terms  []Term
	blamed time.Time // when the last term got its cause
	// lost is the last term as it was before its leader returned.
	lost     Term
	returned time.Time
}

// New returns the log of a server that has just started.
func New() *Log {
	now := time.Now()
	return &Log{terms: []Term{{Began: now, Ended: now}}}
}

func (l *Log) lastLocked() *Term { return &l.terms[len(l.terms)-1] }

// Follow notes the current leader's name, which is "" if there is none. ordered is when a leader last told
// this server to take over.
func (l *Log) Follow(term uint64, leader string, ordered time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	last := l.lastLocked()
	if leader != "" && term == last.Number {
		if !last.Ended.IsZero() {
			l.lost = *last
			l.returned = now
		}
		*last = Term{Number: term, Leader: leader, Began: last.Began} // it is back, or was never lost
		return
	}
	justReturned := last.Number == l.lost.Number && now.Sub(l.returned) < briefReturn
	newCause := last.Cause > Silent || ordered.After(l.returned)
	if last.Ended.IsZero() && justReturned && !newCause {
		*last = l.lost
	}
	if last.Ended.IsZero() {
		last.Ended = now
		switch {
		case ordered.After(last.Began) && now.Sub(ordered) < causeLife:
			last.Cause = HandedOver
		case now.Sub(l.blamed) > causeLife:
			last.Cause = Unknown
		case last.Cause != Unknown:
			last.Ended = l.blamed // Raft keeps a lost leader until its timer fires
		}
	}
	if leader != "" {
		kept := l.terms[max(0, len(l.terms)+1-maxTerms):]
		l.terms = append(kept, Term{Number: term, Leader: leader, Began: now})
	}
}

// Blame notes why a term is about to end. Unknown takes that back.
func (l *Log) Blame(term uint64, cause Cause) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if last := l.lastLocked(); last.Number == term {
		last.Cause = cause
		l.blamed = time.Now()
	}
}

// Miss notes the servers that do not respond, if there is no leader. It keeps the longest list.
func (l *Log) Miss(names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if last := l.lastLocked(); !last.Ended.IsZero() && len(names) > len(last.Unheard) {
		last.Unheard = names
	}
}

// Terms returns at least one term, the oldest first. They are dated by a clock that shows now.
func (l *Log) Terms(now time.Time) []Term {
	l.mu.Lock()
	defer l.mu.Unlock()
	terms := slices.Clone(l.terms)
	for i, t := range terms {
		terms[i].Began = now.Add(-time.Since(t.Began))
		if !t.Ended.IsZero() {
			terms[i].Ended = now.Add(-time.Since(t.Ended))
		}
	}
	return terms
}
