package consensus

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/storage"
)

// termHook is a stable store that calls a function before it writes a term.
type termHook struct {
	raft.StableStore
	before func()
}

func (s termHook) SetUint64(key []byte, value uint64) error {
	if string(key) == storage.KeyTerm {
		s.before()
	}
	return s.StableStore.SetUint64(key, value)
}

// The leader is silent for a moment, and the disk of the candidate stalls as it stores its new term.
func TestStalledCandidateDeposesNoSlowLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSimCluster(t, 1, 3, nil)
		defer c.stop()
		stalled, release := make(chan *simHost, 3), make(chan struct{})
		leader := c.leader()
		for _, h := range c.followersOf(leader) {
			c.tune = func(cfg *Config) {
				cfg.Stable = termHook{cfg.Stable, func() {
					if n, _ := h.current(); n != nil && n.raft.State() == raft.Candidate {
						stalled <- h
						<-release
					}
				}}
			}
			c.crash(h)
			c.restart(h)
			c.converge()
		}
		defer close(release)
		for range 100 { // the detector's short timeout needs a busy cluster with a history
			mustWrite(t, c, leader, "before")
			time.Sleep(50 * time.Millisecond)
		}
		n, _ := leader.current()
		term := n.raft.CurrentTerm()

		c.isolateEach(leader)
		var candidate *simHost
		select {
		case candidate = <-stalled:
		case <-time.After(DefaultTiming().LeaderLease):
			t.Fatal("nobody has campaigned within the leader's lease")
		}
		time.Sleep(10 * time.Millisecond)
		c.net.heal()
		time.Sleep(time.Second)
		if n.raft.State() != raft.Leader || n.raft.CurrentTerm() != term {
			t.Fatalf("%s cannot store its vote, but the leader of term %d is a %v in term %d", candidate.name, term, n.raft.State(), n.raft.CurrentTerm())
		}
		mustWrite(t, c, leader, "after")
	})
}
