package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
)

// attachment is what a transport needs of its node for large transfers.
type attachment struct {
	ctx    context.Context // ends when the node stops
	timing Timing
	log    raft.LogStore
	leads  func(term uint64) bool
	probe  func(ctx context.Context, id string) error
}

// replicationLog attaches the node to its transport, and returns the log for Raft.
func (n *Node) replicationLog() raft.LogStore {
	t, ok := n.cfg.Transport.(*Transport)
	if !ok {
		return n.disk
	}
	started := &n.disk.pace.raft // unlike n.raft, it may be read while Raft starts
	t.layer.node.Store(&attachment{
		ctx: n.ctx, timing: n.timing, log: n.disk,
		leads: func(term uint64) bool {
			r := started.Load()
			return r == nil || n.ctx.Err() == nil && r.State() == raft.Leader && r.CurrentTerm() == term
		},
		probe: func(ctx context.Context, id string) error {
			if started.Load() == nil {
				return ErrNotReady
			}
			s, ok := memberOf(n.servers(), id)
			if !ok {
				return ErrUnknownServer
			}
			_, err := n.links.post(ctx, string(n.where.of(s)), wire.LinkTerm, wire.EncodeTermQuery(&wire.TermQuery{From: n.cfg.ID}))
			return err
		},
	})
	return placeholderLog{n.disk, &t.applied}
}

// detached is the attachment of a transport without a node.
func detached(timeout time.Duration) *attachment {
	timing := DefaultTiming()
	timing.Transport = timeout
	return &attachment{
		ctx: context.Background(), timing: timing,
		leads: func(uint64) bool { return true },
		probe: func(context.Context, string) error { return nil },
	}
}
