package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
)

// reader finds out which entry must be applied here before a read is current.
type reader struct {
	node     *Node
	own      *rounds // of this replica, for its own reads
	confirms *rounds // of the leader, for the reads of all replicas
}

func newReader(n *Node) *reader {
	r := &reader{node: n}
	r.own = newRounds(&n.tasks, n.metrics.counted("replica", r.ownRound), nil)
	r.confirms = newRounds(&n.tasks, n.metrics.counted("leader", r.leaderRound), nil)
	return r
}

// ReadIndex returns once it is safe to read the local store: the store then holds
// everything that was acknowledged anywhere before the call, and everything that an
// earlier read on any replica has seen. Such reads are linearizable. ReadIndex works on
// every replica, and asks again after a change of leader.
//
// It fails with ErrNoLeader after Timing.Read, or with the context's error. It fails
// sooner with ErrNotReady if this replica cannot write to its disk while others go on,
// and with ErrNoLeader if no majority can write or too few voters are there.
//
// Raft's VerifyLeader is not used. It also counts answers to messages that were sent
// before the read began. As elections can begin at any time here, another leader may
// have written something since then.
func (n *Node) ReadIndex(ctx context.Context) error {
	bound, cancel := context.WithTimeout(ctx, n.timing.Read)
	defer cancel()
	last := ErrNoLeader
	for {
		if err := n.trust.problem(); err != nil {
			return err
		}
		changed := n.leadership.Load().changed
		index, err := n.reads.own.join(bound)
		if err == nil {
			if err = n.reads.waitApplied(bound, index); err == nil {
				n.awaitClock(bound)
				err = n.checkTime(bound)
			}
			return err
		}
		if bound.Err() == nil {
			last = err
			n.pauseUnder(bound, changed, n.timing.Commit)
			if disk := n.unwritable(); disk != nil {
				return fmt.Errorf("%w: %w", ErrNoLeader, disk)
			}
			if err := n.majorityLost(bound); err != nil {
				return err
			}
		}
		switch {
		case n.ctx.Err() != nil:
			return ErrStopped
		case ctx.Err() != nil:
			return ctx.Err()
		case bound.Err() != nil && errors.Is(last, ErrNoLeader):
			return fmt.Errorf("%w within %v", last, n.timing.Read)
		case bound.Err() != nil:
			return fmt.Errorf("%w within %v: %w", ErrNoLeader, n.timing.Read, last)
		}
	}
}

// waitApplied waits until an entry is applied here. It gives up if this server cannot
// write to its disk: it cannot get the entry before somebody frees space.
func (r *reader) waitApplied(ctx context.Context, index uint64) error {
	n := r.node
	for {
		step, cancel := context.WithTimeout(ctx, n.timing.Round)
		err := n.store.WaitApplied(step, index)
		late := err != nil && step.Err() != nil && ctx.Err() == nil
		cancel()
		if disk := n.disk.problem(); late && disk != nil {
			return fmt.Errorf("%w: %w; it has applied %d entries of %d: try another server", ErrNotReady, disk, n.store.Applied(), index)
		}
		switch {
		case err != nil && !late && ctx.Err() != nil:
			return fmt.Errorf("%w: it has applied %d entries of %d: %w", ErrNotReady, n.store.Applied(), index, ctx.Err())
		case err != nil && !late:
			return fmt.Errorf("wait for index %d: %w", index, err)
		}
		if err == nil {
			return nil
		}
	}
}

// ownRound is one round for the reads of this replica. If this server leads it asks a
// majority, else it asks the leader. It is given up as soon as the leader changes.
func (r *reader) ownRound() (uint64, error) {
	n := r.node
	l := n.destination()
	ctx, cancel := context.WithTimeout(n.ctx, 2*n.timing.Round)
	defer cancel()
	defer n.cancelOn(l.changed, cancel)()
	switch {
	case l.ready:
		return r.confirms.join(ctx)
	case l.leader == "" || l.elected:
		return 0, ErrNoLeader
	}
	reply, err := call(ctx, n, l.address, wire.LinkReadIndex, nil, wire.DecodeReadIndexReply)
	if err != nil {
		return 0, err
	}
	if reply.NotLeader {
		return 0, ErrNotLeader
	}
	return reply.Index, nil
}

// awaitOwnLeadership waits if Raft has just made this server the leader, until its
// state is complete. Another server may know of the new leader first, and ask.
func (r *reader) awaitOwnLeadership(ctx context.Context) {
	n := r.node
	for ctx.Err() == nil && n.ctx.Err() == nil {
		l := n.leadership.Load()
		if l.ready || n.raft.State() != raft.Leader || n.trust.problem() != nil || n.unwritable() != nil {
			return
		}
		n.pauseUnder(ctx, l.changed, n.timing.Round)
	}
}

// leaderRound is one round on the leader: it takes the commit index, and then proves
// that there was no later leader at that moment.
func (r *reader) leaderRound() (uint64, error) {
	n := r.node
	l := n.leadership.Load()
	if !l.ready {
		return 0, ErrNotLeader
	}
	ctx, cancel := context.WithTimeout(n.ctx, n.timing.Round)
	defer cancel()
	defer n.cancelOn(l.changed, cancel)()
	commit := n.raft.CommitIndex()
	if err := n.confirmTerm(ctx, l.term); err != nil {
		return 0, err
	}
	return r.visibleIndex(commit)
}

// applyCommitted returns once the leader's store holds all that is committed now.
// Mostly it does already.
func (r *reader) applyCommitted(ctx context.Context) error {
	index, err := r.visibleIndex(r.node.raft.CommitIndex())
	if err != nil {
		return err
	}
	return r.node.store.WaitApplied(ctx, index)
}

// visibleIndex is the last entry, up to the given index, that the store gets to see.
// Raft does not show it no-ops and barriers, so waiting for one of them would never
// end.
func (r *reader) visibleIndex(index uint64) (uint64, error) {
	applied := r.node.store.Applied()
	if index <= applied {
		return index, nil
	}
	for ; index > applied; index-- {
		var entry raft.Log
		if err := r.node.files.Log.GetLog(index, &entry); err != nil {
			return 0, fmt.Errorf("read entry %d: %w", index, err)
		}
		if entry.Type == raft.LogCommand || entry.Type == raft.LogConfiguration {
			return index, nil
		}
	}
	return applied, nil
}
