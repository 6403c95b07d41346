package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
)

// servers is the latest configuration, committed or not, as Raft itself uses it.
func (n *Node) servers() []raft.Server {
	return n.raft.GetConfiguration().Configuration().Servers
}

func voters(servers []raft.Server) (list []raft.Server) {
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			list = append(list, s)
		}
	}
	return list
}

func majority(voters int) int { return voters/2 + 1 }

// Quorum counts the voters for which has returns true, and reports whether they are a
// majority of all voters.
func Quorum(servers []raft.Server, has func(raft.ServerID) bool) (have, all int, enough bool) {
	for _, s := range voters(servers) {
		all++
		if has(s.ID) {
			have++
		}
	}
	return have, all, have >= majority(all)
}

// others returns the servers without this one.
func (n *Node) others(servers []raft.Server) (list []raft.Server) {
	for _, s := range servers {
		if string(s.ID) != n.cfg.ID {
			list = append(list, s)
		}
	}
	return list
}

func (n *Node) termReply() *wire.TermReply {
	r := &wire.TermReply{ID: n.cfg.ID, Term: n.raft.CurrentTerm(), Wall: n.cfg.Wall().UnixNano(), KeepsTime: true}
	if n.clock.isKnown() {
		now, offset := n.clock.read()
		r.Time, r.Offset = now.UnixNano(), int64(offset)
	}
	return r
}

// confirmTerm returns nil if a majority of the voters says, after the call began, that
// it knows no later term. Then no later leader existed when the call began, because its
// election would have raised the term of at least one of them.
func (n *Node) confirmTerm(ctx context.Context, term uint64) error {
	all := voters(n.servers())
	need, got := majority(len(all)), 0
	later := n.raft.CurrentTerm()
	count := func(r *wire.TermReply) {
		if r.Term > term {
			later = max(later, r.Term)
			return
		}
		got++
	}
	rest := n.others(all)
	if len(rest) < len(all) {
		count(n.termReply())
	}
	var failed []error
	if got < need && later <= term {
		query := wire.EncodeTermQuery(&wire.TermQuery{From: n.cfg.ID, Term: term})
		err := askAll(ctx, &n.tasks, rest, func(ctx context.Context, s raft.Server) (*wire.TermReply, error) {
			return callMember(ctx, n, s, wire.LinkTerm, query, wire.DecodeTermReply)
		}, func(s raft.Server, r *wire.TermReply, err error) bool {
			if err != nil {
				failed = append(failed, fmt.Errorf("%s: %w", s.ID, err))
			} else {
				count(r)
			}
			return got >= need || later > term
		})
		if err != nil {
			failed = append(failed, err)
		}
	}
	switch {
	case later > term:
		return fmt.Errorf("%w: term %d has begun", ErrNotLeader, later)
	case got < need:
		return fmt.Errorf("%w: %d of %d voters: %w", ErrNoQuorum, got, len(all), errors.Join(failed...))
	}
	return nil
}
