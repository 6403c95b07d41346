// Package quorum counts the voters of a Raft configuration, and queries them in parallel.
package quorum

import (
	"context"
	"errors"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/internal/task"
)

// ErrNotLeader is returned when this server does not lead.
var ErrNotLeader = errors.New("not the leader")

// Voters returns the servers that count towards the quorum.
func Voters(servers []raft.Server) (list []raft.Server) {
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			list = append(list, s)
		}
	}
	return list
}

// Size is the smallest majority of that many voters.
func Size(voters int) int { return voters/2 + 1 }

// AskAll queries all servers in parallel, and passes their responses to take, one by one. It
// returns when take has seen enough, all servers have responded, or the context ends. It then
// cancels the queries in flight.
func AskAll[R any](ctx context.Context, tasks *task.Group, servers []raft.Server, ask func(context.Context, raft.Server) (R, error), take func(raft.Server, R, error) (enough bool)) error {
	type response struct {
		server raft.Server
		reply  R
		err    error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	responses := make(chan response, len(servers))
	for _, s := range servers {
		if !tasks.Go(func() {
			reply, err := ask(ctx, s)
			responses <- response{s, reply, err}
		}) {
			return task.ErrStopped
		}
	}
	for range servers {
		select {
		case r := <-responses:
			if take(r.server, r.reply, r.err) {
				return nil
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
