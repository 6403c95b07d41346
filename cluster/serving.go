package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// serving tracks whether this server can serve clients: whether it has recently completed
// a read index. One read index proves that there is a leader, that a majority follows it,
// that this server reaches it, and that this server applies what it commits.
//
// It only decides where clients go. Every read still takes a read index of its own.
type serving struct {
	node *Node

	mu     sync.Mutex
	period context.Context // ends when the last read index is too old
	end    context.CancelCauseFunc
	failed error // of the last probe
}

func newServing(n *Node) *serving {
	s := &serving{node: n}
	s.period, s.end = context.WithCancelCause(context.Background())
	return s
}

// Serving returns a context that ends when this server has completed no read index for
// longer than an election takes; context.Cause says so. After the next read index,
// Serving returns a new context. A server that has just started gets the same time for
// its first one; see Ready.
func (n *Node) Serving() context.Context {
	n.serving.mu.Lock()
	defer n.serving.mu.Unlock()
	return n.serving.period
}

// timeout is how long a read index counts: the pause between two probes, and an election.
func (s *serving) timeout() time.Duration {
	n := s.node
	election := 2 * (n.timing.Heartbeat + n.timing.Election)
	if !n.cfg.FailureDetector {
		election *= 2 // Raft's timers alone are slower, and can split the vote
	}
	slowDisks := n.disk.pace.stretch(n.timing.Election)
	return n.timing.Round + max(n.timing.Majority, election, slowDisks)
}

// credit is how long the read index that has just completed counts. Behind an MTU black hole
// small messages still pass while pings fail. Such a server gets no time for an election,
// because it will have no part in the result.
func (s *serving) credit() time.Duration {
	n := s.node
	if t := n.detector.topology(); n.cfg.FailureDetector && !t.quorate(t.self) && len(t.reports) == 1 {
		return 2 * n.timing.Round
	}
	return s.timeout()
}

// probe takes a read index every Timing.Round, until the node stops.
func (s *serving) probe() {
	n := s.node
	expiry := time.AfterFunc(s.timeout(), s.expire)
	defer expiry.Stop()
	deadline := time.Now().Add(s.timeout())
	for n.ctx.Err() == nil {
		changed := n.LeadershipChanged()
		err := n.ReadIndex(n.ctx)
		s.record(err)
		if err != nil {
			n.pause(changed, 2*n.timing.Commit)
			continue
		}
		left := max(s.credit(), time.Until(deadline))
		deadline = time.Now().Add(left)
		expiry.Reset(left)
		if !n.caughtUp.Swap(true) {
			n.logger.Info("state has caught up", "index", n.store.Applied(), "revision", n.store.View().Revision())
		}
		n.pause(n.Serving().Done(), untilNext(time.Now(), n.timing.Round)) // with the pings and the other servers' probes: one wakeup
	}
}

func (s *serving) record(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = err
	if err == nil && s.period.Err() != nil {
		s.period, s.end = context.WithCancelCause(context.Background())
		s.node.logger.Info("this server can serve again")
	}
}

func (s *serving) expire() {
	n := s.node
	cause := fmt.Errorf("server %s has completed no read index recently (it is partitioned from the leader, lags behind it, or there is no leader)", n.cfg.Name)
	s.mu.Lock()
	s.end(cause)
	s.mu.Unlock()
	n.logger.Warn("this server cannot serve: it is not ready and closes its watches; see `sheepctl cluster status`", "reason", cause)
}

// missingVotes is the last probe's error if that names the voters that do not respond.
func (s *serving) missingVotes() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if lost, ok := errors.AsType[*noMajority](s.failed); ok {
		return lost
	}
	return nil
}
