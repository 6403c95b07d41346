package cluster

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

const (
	// voteWrites is how many writes a vote takes: the term, and the two parts
	// of the vote, one after the other.
	voteWrites = 3
	// maxPace bounds how much longer than configured an election may take.
	maxPace = 10
	// paceQuiet is how long slow disks are not logged again: under load they are slow
	// for a moment many times a minute.
	paceQuiet = 5 * time.Minute
)

// pace gives elections more time when disks are slow. A candidate writes its own vote
// to the disk, and so does each voter. If a sync takes 100 ms, that takes longer than
// the election timeout. Candidates would then start again before the votes arrive, and
// nobody would ever be elected. Heartbeats need no disk, so their timeout stays as it
// is: a dead leader is noticed as fast as ever.
//
// The pace follows the slower of two times: how long writes to this server's disk take,
// and how long others need to answer with their vote. One slow write does not count, two
// in a row do. After about a dozen fast ones the pace is normal again.
//
// Safe for concurrent use.
type pace struct {
	timing Timing // scaled
	logger hclog.Logger
	raft   atomic.Pointer[raft.Raft] // nil until it has started

	mu       sync.Mutex
	writes   steady
	votes    steady
	election time.Duration // the timeout in use
	named    time.Time     // when slow disks were last logged
	told     bool          // slow disks were logged, and that they are fast again was not
}

func newPace(t Timing, logger hclog.Logger) *pace {
	return &pace{timing: t, logger: logger.Named("pace"), election: t.Election}
}

// steady is how long something has taken lately; worst counts only what took so long at
// least twice in a row.
type steady struct{ last, worst time.Duration }

func (s *steady) note(took time.Duration) {
	s.worst = max(min(took, s.last), s.worst-s.worst/4)
	s.last = took
}

// wrote notes how long a write to the disk took.
func (p *pace) wrote(took time.Duration) { p.note(&p.writes, took) }

// voted notes how long a peer took to answer a request for its vote.
func (p *pace) voted(took time.Duration) { p.note(&p.votes, took) }

func (p *pace) note(what *steady, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	what.note(took)
	// Time for three votes: the candidate's own, the voter's, and one that the voter
	// may still be writing when it is asked.
	want := 3 * max(voteWrites*p.writes.worst, p.votes.worst)
	want = min(max(want, p.timing.Election), maxPace*p.timing.Election)
	if r := p.raft.Load(); r != nil && (want > p.election+p.election/8 || want < p.election-p.election/8 || want == p.timing.Election) {
		p.useLocked(r, want)
	}
}

func (p *pace) useLocked(r *raft.Raft, want time.Duration) {
	if want == p.election {
		return
	}
	rc := r.ReloadableConfig()
	rc.ElectionTimeout = want
	if err := r.ReloadConfig(rc); err != nil {
		p.logger.Error("cannot change the election timeout", "to", want, "error", err)
		return
	}
	if p.election == p.timing.Election {
		p.told = time.Since(p.named) >= paceQuiet
	}
	if p.told && p.election == p.timing.Election {
		p.named = time.Now()
		p.logger.Warn("slow disks: election timeout increased", "timeout", want.Round(time.Millisecond),
			"write", fmt.Sprint(p.writes.worst.Round(time.Millisecond)), "vote", fmt.Sprint(p.votes.worst.Round(time.Millisecond)))
	} else if p.told && want == p.timing.Election {
		p.logger.Info("disk latency is normal again: election timeout restored", "timeout", want)
	}
	p.election = want
}

// stretch makes a time for an election longer if the disks are slow.
func (p *pace) stretch(d time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Duration(float64(d) * float64(p.election) / float64(p.timing.Election))
}
