package cluster

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
)

// A server can respond to pings and still be of no use to clients: it is cut off from the
// leader, its state is wrong, or its disk takes no writes. Raft goes on beside it, but
// clients must be led to other servers. So each server says in its reports to the others
// whether it is fit for clients.

// unfit is why this server cannot serve clients, or nil. A disk counts once it has taken
// no write for Timing.DiskStall: a shorter failure does less harm than cutting off clients.
func (n *Node) unfit() error {
	if err := n.trust.problem(); err != nil {
		return err
	}
	if call, _, ok := n.files.Calls.Oldest(); ok && time.Since(call.Begun) >= n.timing.DiskStall {
		return fmt.Errorf("%w: a write to the Raft log has been blocked for %v", ErrDiskHangs, time.Since(call.Begun).Round(time.Second))
	}
	return cmp.Or(n.disk.failing(n.timing.DiskStall), context.Cause(n.Serving()))
}

// Unfit lists the members that answer, but say that they cannot serve clients. This
// server may be one of them.
func (n *Node) Unfit() (list []wire.Server) {
	self := n.unfit() != nil
	servers := n.Servers()
	n.detector.mu.Lock()
	defer n.detector.mu.Unlock()
	for _, s := range servers {
		p := n.detector.peers[raft.ServerID(s.ID)]
		if s.ID == n.cfg.ID && self || p != nil && p.state == peerUp && p.report != nil && p.report.Unfit {
			list = append(list, s)
		}
	}
	return list
}

// Outdone is why clients should ask another server than this one, or nil. If it reaches a
// majority, and the leader if there is one, and none of those is fit either, no server is:
// clients may as well stay, and wait for the election or learn what is wrong.
func (n *Node) Outdone() error {
	why := n.unfit()
	if why == nil {
		return nil
	}
	leader, _ := n.Leader()
	if t := n.detector.topology(); !t.quorate(t.self) {
		if err := n.serving.missingVotes(); err != nil {
			return err
		}
	} else if (leader == "" || n.ReachesLeader()) && len(n.Unfit())+len(n.Unheard()) >= len(n.Servers()) {
		return nil
	}
	return fmt.Errorf("%w: try another server", why)
}

// CanServe returns nil if this server has caught up, is not stopping, and has recently
// completed a read index, unless an unreachable address keeps it from becoming a voter.
// Otherwise it returns the most specific reason.
func (n *Node) CanServe() error { return n.members.reach.explain(n.canServe()) }

func (n *Node) canServe() error {
	if err := n.Ready(); err != nil {
		return err
	}
	if n.Serving().Err() == nil && n.Outdone() == nil {
		return nil // at worst no disk takes writes, and reads still work
	}
	return n.unfit()
}

// ReachesLeader reports whether this server leads, or the leader responds to its pings.
func (n *Node) ReachesLeader() bool {
	l := n.destination()
	return l.elected || l.leader != "" && (!n.cfg.FailureDetector || n.detector.incarnationOf(l.leader) != "")
}

// gone reports whether a peer has been unreachable for longer than a leadership transfer
// takes to resolve a partial partition.
func (d *detector) gone(id raft.ServerID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.peers[id]
	return p != nil && p.state != peerUp && time.Since(p.lost) >= d.node.timing.Majority
}
