package disk

import (
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

const (
	// voteWrites is how many writes a vote takes: the term, and the two parts
	// of the vote, one after the other.
	voteWrites = 3
	// maxScale limits how much longer than configured an election may take.
	maxScale = 10
	// logInterval is how long slow disks are not logged again: under load they are slow
	// for a moment many times a minute.
	logInterval = 5 * time.Minute
)

// timeoutTuner gives elections more time when disks are slow. A candidate writes its own vote
// to the disk, and so does each voter. If a sync takes 100 ms, that takes longer than
// the election timeout. Candidates would then start again before the votes arrive, and
// nobody would ever be elected. Heartbeats need no disk, so their timeout stays as it
// is: a dead leader is noticed as fast as ever.
//
// The timeout follows the slower of two times: how long writes to this server's disk take,
// and how long others need to respond with their vote. One slow write does not count, two
// in a row do. After about a dozen fast ones it is normal again.
//
// Safe for concurrent use.
type timeoutTuner struct {
	base   time.Duration // the configured election timeout
	raft   func() *raft.Raft
	logger hclog.Logger

	mu       sync.Mutex
	writes   latency
	votes    latency
	current  time.Duration // the timeout in use
	loggedAt time.Time     // when slow disks were last logged
	logged   bool          // slow disks were logged, and their recovery was not
}

// latency is how long something has taken lately; worst counts only what took so long at
// least twice in a row.
type latency struct{ last, worst time.Duration }

func (l *latency) observe(took time.Duration) {
	l.worst = max(min(took, l.last), l.worst-l.worst/4)
	l.last = took
}

func (t *timeoutTuner) observe(what *latency, took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	what.observe(took)
	// Time for three votes: the candidate's own, the voter's, and one that the voter
	// may still be writing when it is asked.
	want := 3 * max(voteWrites*t.writes.worst, t.votes.worst)
	want = min(max(want, t.base), maxScale*t.base)
	if r := t.raft(); r != nil && (want > t.current+t.current/8 || want < t.current-t.current/8 || want == t.base) {
		t.applyLocked(r, want)
	}
}

func (t *timeoutTuner) applyLocked(r *raft.Raft, want time.Duration) {
	if want == t.current {
		return
	}
	rc := r.ReloadableConfig()
	rc.ElectionTimeout = want
	if err := r.ReloadConfig(rc); err != nil {
		t.logger.Error("cannot change the election timeout", "to", want, "error", err)
		return
	}
	if t.current == t.base {
		t.logged = time.Since(t.loggedAt) >= logInterval
	}
	if t.logged && t.current == t.base {
		t.loggedAt = time.Now()
		t.logger.Warn("slow disks: election timeout increased", "timeout", want.Round(time.Millisecond),
			"write", fmt.Sprint(t.writes.worst.Round(time.Millisecond)), "vote", fmt.Sprint(t.votes.worst.Round(time.Millisecond)))
	} else if t.logged && want == t.base {
		t.logger.Info("disk latency is normal again: election timeout restored", "timeout", want)
	}
	t.current = want
}

// ObserveVote records how long a peer took to respond to a vote request.
func (s *Store) ObserveVote(took time.Duration) { s.tuner.observe(&s.tuner.votes, took) }

// ScaleTimeout lengthens a timeout for an election by as much as slow disks have lengthened Raft's.
func (s *Store) ScaleTimeout(d time.Duration) time.Duration {
	t := s.tuner
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Duration(float64(d) * float64(t.current) / float64(t.base))
}
