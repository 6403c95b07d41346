package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/consensus/internal/election"
	"github.com/shepherd-project/shepherd/cluster/internal/watermark"
)

// A log from a file backup or a VM snapshot is sound, and catches up like any other. But a majority of such logs can
// elect itself, and their servers have forgotten later votes and acknowledgements. Six rules prevent the damage:
//
//  1. A server that has not caught up since its start supports no candidate that a responding server outranks.
//  2. Until it has followed a leader, it exchanges votes only with peers that it could reach when its comparison began.
//  3. A server that does not serve supports no log that lacks a committed entry which a peer has reported to it.
//  4. A server that is known to be old counts only when all voters respond, and in a term that none of them has seen.
//  5. No server gives up a committed entry, until a quorum has committed something else.
//  6. No server appends, acknowledges or reads on top of an entry that differs from its leader's in the same term.
//
// Rules 1 to 3 do not bind a server that serves, so a failover never waits for them. No vote waits for a query.
// witness_reach.go and witness_ahead.go say why rules 2 and 3 block no healthy majority.

var errOldLog = errors.New("the data of this server " + election.OlderCopy + ", and the leader may be out of date")

// isOld reports whether this server lacks committed entries that it once had, or cannot prove that it has them.
func (w *witness) isOld() bool {
	if w.health.caughtUp.Load() {
		return false
	}
	return w.raft.LastIndex() < w.marks.Reached || w.files.MayBeOld()
}

// confirmCurrent spares the next start from rule 4, once a log that may have been old has caught up.
func (w *witness) confirmCurrent() {
	if !w.health.caughtUp.Load() {
		return
	}
	if err := w.files.ConfirmCurrent(); err != nil {
		w.logger.Debug("cannot record that the log has caught up", "error", err) // writes of entries report a bad disk
	}
}

// isStarting reports whether this server has neither followed a leader nor been one since its start.
func (w *witness) isStarting() bool {
	return !w.health.caughtUp.Load() && w.followed.Load() == nil
}

// isAway reports whether this server has completed no read index since its start, or for longer than an election takes.
func (w *witness) isAway() bool {
	return !w.health.caughtUp.Load() || w.health.serving().Err() != nil
}

// Supports is rules 1 to 3. For its own campaign, a server applies rules 2 and 3 when it counts the responses.
// Its requests still go out, because a leader that it has deposed must learn why; see elector.reclaim.
func (w *witness) Supports(candidate raft.ServerID, lastTerm, lastIndex uint64) bool {
	id := string(candidate)
	last := election.LogPosition{Term: lastTerm, Index: lastIndex}
	c := w.latest.Load()
	if id != w.cfg.ID {
		if !w.hasComparedFor(c, id) {
			return false
		}
		if w.ahead().HasCommittedBeyond(last) {
			return false
		}
	}
	if c == nil {
		return w.followed.Load() != nil
	}
	if c.Forked(id) {
		return false
	}
	if w.health.caughtUp.Load() {
		return true // rule 1 binds only a server that has not caught up
	}
	for _, peer := range c.Peers() {
		if peer.ID != id && !w.hasLost(peer.ID) && peer.Outranks(last) {
			return false
		}
	}
	return true
}

// hasLost reports whether a peer is known to be down. The comparison may be from before the loss of the leader,
// so this matters only to a server that has followed one.
func (w *witness) hasLost(id string) bool {
	if w.followed.Load() == nil {
		return false
	}
	return len(w.peers.view().WithoutDown([]raft.Server{{ID: raft.ServerID(id)}}, 0)) == 0
}

// CountsPreVote is rules 2 and 3, and prepares rule 4. It also keeps votes that would not count from raising the term
// again and again.
func (w *witness) CountsPreVote(voter raft.ServerID, term uint64) bool {
	c := w.latest.Load()
	if !w.hasComparedFor(c, string(voter)) || w.lacksReportedEntry() {
		return false
	}
	if c == nil || c.begun.Before(w.leadership.Load().leaderless) {
		return true
	}
	unanimous := len(c.Missing()) == 0 && c.Newest().ID == w.cfg.ID
	if unanimous && c.Term() < term {
		w.cleared.Store(term)
	}
	return unanimous || !slices.ContainsFunc(c.Reports, func(r election.LogReport) bool {
		return r.Old && (r.ID == string(voter) || r.ID == w.cfg.ID)
	})
}

// CountsVote is rules 3 and 4. The candidate applies rule 4, because an old voter may not know the present members.
func (w *witness) CountsVote(voter raft.ServerID, term, lastIndex uint64, old bool) bool {
	if w.lacksReportedEntry() {
		return false
	}
	old = old || w.isOld() || lastIndex < w.marks.Peer(string(voter))
	return !old || w.cleared.Load() == term
}

// Voted returns what this server sends with its vote.
func (w *witness) Voted(term uint64) (lastIndex uint64, old bool) {
	w.voted.Store(term)
	return w.raft.LastIndex(), w.isOld()
}

// Follows compares logs with a leader once, before a server that has been away takes its entries. An old server may
// have forgotten that it deposed this leader. Follows also finds most leaders of another history, before their snapshot
// can replace the log. Rule 6 does not rely on that.
func (w *witness) Follows(leader raft.Server, term uint64) error {
	sender := election.Leader{ID: string(leader.ID), Term: term}
	switch {
	case sender == w.refused.Load():
		return watermark.ErrLostWrites
	case sender == w.followed.Load() || !w.isAway():
		return nil
	}
	needsProof := w.isOld() && w.voted.Load() != term
	timeout := w.timeouts.Widen(w.timing.LeaderLease) / 4 // a leader behind a relay never responds, and must keep its lease
	if needsProof {
		timeout = w.timing.Transport
	}
	ctx, cancel := context.WithTimeout(w.ctx, timeout)
	defer cancel()
	r, err := w.ask(ctx, leader)
	c := w.latest.Load()
	hasAll := err == nil && r.Committed.Index >= w.marks.Reached
	switch {
	case r.Forked:
		w.refused.Store(sender)
		return watermark.ErrLostWrites
	case err != nil && c != nil && c.Forked(sender.ID):
		return watermark.ErrLostWrites
	case needsProof && !provesLeader(c, sender, hasAll, w.files.MayBeOld()):
		return errors.Join(errOldLog, err)
	}
	w.followed.Store(sender)
	return nil
}

// provesLeader reports whether an old server may follow a leader. The comparison may be nil. hasAll says that the leader
// has committed up to this server's watermark. That proves nothing for a log without marks, which may lack a later vote.
func provesLeader(c *logComparison, leader election.Leader, hasAll, unmarked bool) bool {
	if hasAll && !unmarked {
		return true
	}
	if c == nil {
		return false
	}
	latest := len(c.Missing()) == 0 && c.Term() <= leader.Term
	return latest || (hasAll && c.PeersFollow(leader))
}

// keepCommitted is the first half of rule 5: it refuses a leader that overwrites a committed entry.
func (w *witness) keepCommitted(from uint64) error {
	if w.started.Load() == nil || from > w.committed() { // only a foreign transport lets Raft act before its start returns
		return nil
	}
	_, leader := w.raft.LeaderWithID()
	w.refused.Store(election.Leader{ID: string(leader), Term: w.raft.CurrentTerm()})
	return fmt.Errorf("%w: entries %d to %d", watermark.ErrLostWrites, from, w.committed())
}

// conclude is the second half of rule 5: it stops an overruled server, whose owner then archives the log.
// It also reports acknowledged writes that no server has any more.
func (w *witness) conclude(logs election.Logs) {
	if w.files.OnDisk() && logs.Overruled() {
		w.repairs.AddLoss(w.cfg.DataDir, w.cfg.Wall(), w.logger, watermark.ErrLostWrites.Error(),
			`this server has rejoined, and its log is under superseded; to go back to that log, see "Lost writes" in repair.md`)
		w.disk.Fence()
		w.store.Halt(watermark.ErrLostWrites)
		<-w.ctx.Done()
	}
	canElect := len(logs.Missing()) == 0 && logs.HasQuorum()
	if logs.Reports[0].Old && canElect && logs.Newest().Last.Index < w.marks.Reached {
		w.reportLoss()
	}
	if logs.AheadIsLost() {
		w.giveUpAhead(logs.Ahead)
	}
}

// lossRemedy is the remedy for a cluster that goes on from an older copy.
const lossRemedy = `to go back to the newer data, see "Lost writes" in repair.md`

func (w *witness) reportLoss() {
	w.reported.Do(func() {
		cause := fmt.Sprintf("this server started from an older copy, no server has the later writes, and the cluster is "+
			"going on without them; the newer data, up to entry %d, %s", w.marks.Reached, w.marks.Place)
		w.repairs.AddLoss(w.cfg.DataDir, w.cfg.Wall(), w.logger, cause, lossRemedy)
		w.marks.LeaveOriginal()
	})
}

// watermarkInterval is the shortest time between two writes of the watermark.
const watermarkInterval = 100 * time.Millisecond

// keepWatermark makes the watermark follow the applied entries. Only a server that has caught up lowers it.
func (w *witness) keepWatermark() {
	for marked := uint64(0); w.store.WaitApplied(w.ctx, marked+1) == nil; w.pause(nil, watermarkInterval) {
		stopping := w.ctx.Err() != nil
		if w.health.caughtUp.Load() || w.store.Applied() >= w.marks.Reached {
			if w.raft.LastIndex() < w.marks.Reached {
				w.reportLoss()
			}
			marked = w.store.Applied()
			var others []string
			for _, s := range w.others(w.servers()) {
				others = append(others, string(s.ID))
			}
			w.marks.Set(marked, others)
		}
		if stopping {
			return
		}
	}
}
