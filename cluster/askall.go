package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"
)

type answer[R any] struct {
	server raft.Server
	reply  R
	err    error
}

// askAll asks all the servers at once and hands their answers to take, one by
// one, until take says that it has seen enough, all have answered or the
// context ends. Questions still open are then given up.
func askAll[R any](ctx context.Context, t *tasks, servers []raft.Server, ask func(context.Context, raft.Server) (R, error), take func(raft.Server, R, error) (enough bool)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer[R], len(servers))
	for _, s := range servers {
		if !t.run(func() {
			reply, err := ask(ctx, s)
			answers <- answer[R]{s, reply, err}
		}) {
			return ErrStopped
		}
	}
	for range servers {
		select {
		case a := <-answers:
			if take(a.server, a.reply, a.err) {
				return nil
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// everyOther asks all other members at once, for at most Timing.Transport. missing
// lists, sorted by name, those that did not agree or did not answer, each with its
// reason. An error means that this server stops.
func (n *Node) everyOther(ctx context.Context, members []raft.Server, ask func(context.Context, raft.Server) error) (missing []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, n.timing.Transport)
	defer cancel()
	said := map[raft.ServerID]error{}
	err = askAll(ctx, &n.tasks, n.others(members), func(ctx context.Context, s raft.Server) (struct{}, error) {
		return struct{}{}, ask(ctx, s)
	}, func(s raft.Server, _ struct{}, err error) bool {
		said[s.ID] = err
		return false
	})
	if errors.Is(err, ErrStopped) {
		return nil, err
	}
	for _, s := range n.others(members) {
		err, answered := said[s.ID]
		if !answered {
			err = errors.New("no response")
		}
		if err != nil {
			missing = append(missing, fmt.Sprintf("%s (%s): %v", ServerName(string(s.ID)), s.Address, err))
		}
	}
	slices.Sort(missing)
	return missing, nil
}
