package consensus

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/consensus/internal/detector"
	"github.com/shepherd-project/shepherd/cluster/consensus/internal/election"
	"github.com/shepherd-project/shepherd/cluster/consensus/internal/transport"
	"github.com/shepherd-project/shepherd/cluster/internal/quorum"
	"github.com/shepherd-project/shepherd/cluster/internal/task"
	"github.com/shepherd-project/shepherd/cluster/internal/termlog"
)

// elector starts an election as soon as a quorum has lost the leader, instead of waiting for
// Raft's timer. It reads the detector's view, and carries out what election.Decide says.
type elector struct {
	*replica
	log      hclog.Logger
	detector *detector.Detector
	health   *healthMonitor
	peers    *peers

	// Only run uses the rest.
	followed election.Leader   // the leader that this server followed last
	loss     *election.Loss    // nil while no leader is lost
	last     election.Decision // about that loss
	ledTerm  uint64            // in which this server led; 0 once another one has, or it has tried to reclaim that
	term     uint64            // the latest that it has seen
	termAt   time.Time         // when it first saw that
}

// run decides whenever something has changed, until the node stops.
func (e *elector) run() {
	for e.ctx.Err() == nil {
		e.detector.Watch(e.peers.addresses())
		l := e.leadership.Load()
		e.detector.UpdateIdle()
		if l.leader != "" && (e.followed.ID != string(l.leader) || e.followed.Term != l.term || e.followed.Incarnation == "") {
			e.followed = election.Leader{ID: string(l.leader), Term: l.term, Incarnation: e.detector.View().Incarnation(l.leader)}
		}
		e.updateLoss(l)
		e.holdSpares(l)
		wait := task.UntilTick(time.Now(), e.timing.Heartbeat)
		if until := e.reclaim(l); !until.IsZero() {
			wait = min(wait, time.Until(until))
		}
		if e.loss != nil {
			if until := e.decide(); !until.IsZero() {
				wait = min(wait, max(time.Until(until), time.Millisecond))
			}
			if time.Since(e.loss.Since) < 4*e.electionTimeout() {
				wait = min(wait, e.timing.Ping/2) // no event tells when this server's own log has grown
			}
		} else if p := e.detector.View().Peer(l.leader); p.State == detector.Suspect || p.State == detector.Silent || !p.OverdueAt.IsZero() {
			wait = min(wait, e.timing.Ping/2) // Raft still has contact with it, and no event tells when that ends
		}
		timer := time.NewTimer(wait)
		select {
		case <-e.detector.Events():
		case <-l.changed:
		case <-timer.C:
		case <-e.ctx.Done():
		}
		timer.Stop()
	}
}

// updateLoss ends the current loss if it is over, and begins one if the leader is lost.
func (e *elector) updateLoss(l *leadership) {
	now := time.Now()
	if e.loss != nil {
		reason := e.lossOver(l, now)
		if reason == "" {
			return
		}
		e.log.Info("the loss of the leader is over", "leader", e.loss.ID, "term", e.loss.Term, "reason", reason,
			"after", time.Since(e.loss.Since).Round(time.Millisecond))
		isBack := e.loss.Incarnation != "" && e.detector.View().Incarnation(raft.ServerID(e.loss.ID)) == e.loss.Incarnation
		switch {
		case l.term > e.loss.Term && isBack:
			e.timeouts.ObserveNeedlessElection()
		case l.term > e.loss.Term && l.leader != "":
			e.timeouts.ObserveHelpfulElection()
		}
		if l.leader != "" && l.term == e.loss.Term {
			e.terms.Blame(l.term, termlog.Unknown) // it is back
		}
		e.loss = nil
		e.detector.SetElection(false, "")
	}
	if l.elected || l.leader == "" || string(l.leader) == e.cfg.ID || e.followed.ID != string(l.leader) || e.followed.Term != l.term {
		return
	}
	reason := e.whyLost(e.followed, now)
	if reason == "" {
		return
	}
	e.loss, e.last = &election.Loss{Leader: e.followed, Since: now}, election.Decision{}
	e.metrics.leaderLosses.WithLabelValues(reason).Inc()
	e.log.Warn("the leader is lost", "leader", e.followed.ID, "term", e.followed.Term, "reason", reason)
	e.detector.SetElection(true, "")
	e.connectToCandidates()
	e.noteLoss(reason)
}

// holdSpares connects a follower to the other followers, whose votes it needs if the leader is lost.
func (e *elector) holdSpares(l *leadership) {
	if l.elected || l.leader == "" || e.loss != nil {
		return
	}
	for _, s := range e.others(quorum.Voters(e.servers())) {
		if s.ID != l.leader && e.detector.View().Responds(s.ID) && !e.transport.HoldsSpares(s.ID) {
			e.tasks.Go(func() { e.transport.HoldSpares(s) })
		}
	}
}

// connectToCandidates opens the streams for forwarded requests while the election waits for disks.
func (e *elector) connectToCandidates() {
	for _, s := range e.others(quorum.Voters(e.servers())) {
		if e.detector.View().Responds(s.ID) {
			_, _ = e.peers.links.Stream(string(e.peers.address(s))) // it fails only while this server stops
		}
	}
}

// lossOver says why the current loss is over, or "" if it is not. It lasts while Raft keeps the
// lost leader, because Raft has contact with it or has very long timers.
func (e *elector) lossOver(l *leadership, now time.Time) string {
	switch {
	case l.leader != "" && l.term > e.loss.Term:
		return "server " + string(l.leader) + " leads"
	case string(l.leader) == e.loss.ID && l.term == e.loss.Term && e.whyLost(e.loss.Leader, now) == "":
		return "it is back"
	case l.leader == "" && now.Sub(e.loss.Since) > 4*e.electionTimeout():
		return "left to Raft's timers"
	}
	return ""
}

// whyLost says why this server has lost the leader, or "" if it has not.
func (e *elector) whyLost(l election.Leader, now time.Time) string {
	contact := e.raft.LastContact()
	return e.detector.View().LeaderLoss(l, contact, now)
}

// decide makes a decision about the loss and carries it out. It returns when to decide again if
// nothing else happens.
func (e *elector) decide() (next time.Time) {
	s := &election.State{
		Self: e.cfg.ID, Term: e.raft.CurrentTerm(), Role: e.raft.State(), Now: time.Now(),
		Standby: e.timeouts.Widen(e.timing.Standby), Timeout: e.electionTimeout(), Behind: !e.health.current().preferredLeader(),
	}
	s.Log.Term, s.Log.Index = e.lastEntry()
	s.Voters = e.voterIDs()
	view := e.detector.View()
	s.Peers = view.ReportsOn(e.loss.Leader, s.Now)
	d := e.loss.Decide(s, view.StalledAt)
	if d.Action != e.last.Action || d.Reason != e.last.Reason || d.Nominee != e.last.Nominee {
		e.metrics.decisions.WithLabelValues(string(d.Action)).Inc()
		e.log.Info("decision about the lost leader", "leader", e.loss.ID, "term", e.loss.Term, "decision", string(d.Action),
			"reason", d.Reason, "elect", d.Nominee, "after", s.Now.Sub(e.loss.Since).Round(100*time.Microsecond))
		if d.Action == election.Nominate {
			e.detector.SetElection(true, d.Nominee)
		}
	}
	e.last = d
	if d.Action != election.Campaign {
		return d.Until
	}
	if err := e.campaign(s); err != nil {
		e.metrics.decisions.WithLabelValues("failed").Inc()
		e.log.Warn("cannot start an election", "term", s.Term, "error", err)
		return time.Now().Add(e.timing.Ping / 2)
	}
	return time.Time{}
}

// campaign makes Raft start an election, if it still is a follower in the term and has no new leader.
func (e *elector) campaign(s *election.State) error {
	e.detector.SetElection(true, e.cfg.ID) // at once, so that no other server campaigns while Raft writes its new term
	ctx, cancel := context.WithTimeout(e.ctx, e.electionTimeout())
	defer cancel()
	askVoters := e.transport.AskAhead(transport.Candidacy{
		ID: raft.ServerID(e.cfg.ID), Term: s.Term + 1, LastTerm: s.Log.Term, LastIndex: s.Log.Index,
		Voters: e.others(quorum.Voters(e.servers())),
	})
	err := e.transport.Elect(ctx, raft.ServerID(e.cfg.ID), raft.ServerAddress(e.cfg.Address), func() bool {
		_, leader := e.raft.LeaderWithID()
		return e.raft.State() == raft.Follower && e.raft.CurrentTerm() == s.Term && e.isVoter() &&
			(leader == "" || string(leader) == e.loss.ID)
	})
	if err == nil && e.leaderIsGone() {
		askVoters()
	}
	e.loss.Campaigned = !errors.Is(err, transport.ErrNotAllowed) // after any other error Raft may have begun the election
	e.detector.SetElection(true, "")                             // from now on the reported state says that it is a candidate
	return err
}

// leaderIsGone reports whether the lost leader's process has ended. A silent leader may only be slow.
func (e *elector) leaderIsGone() bool {
	reason := e.whyLost(e.loss.Leader, time.Now())
	return reason == "dead" || reason == "restarted"
}

// electionTimeout is how long to wait for the result of an election that has begun.
func (e *elector) electionTimeout() time.Duration {
	return e.timeouts.WidenElection(e.timing.ElectionWait)
}
