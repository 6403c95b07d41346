package restore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

// A first run releases the node names of its machines while it writes the state. A later run may list another machine
// with one of those names, such as an heir that was away. CheckNames has refused a list with both machines.

// reassignNames lets those machines in. Their agents may be running, so it follows the steps that hold volumes.
func (t *restore) reassignNames(ctx context.Context) error {
	agents := t.Services(func(s *machine.Service) bool { return s.Role == layout.Agent && machine.Listed(s) && s.Member() })
	if !t.continued || t.Rehearse || len(agents) == 0 {
		return nil
	}
	var now *backup.Backup
	err := t.Await(ctx, t.Timeout, 1, func() (err error) {
		now, err = stateOf(ctx, t.First())
		return err
	})
	if err != nil {
		return err
	}
	return machine.Each(agents, func(s *machine.Service) error {
		key, err := keyOf(ctx, s)
		if err != nil || key == "" {
			return err
		}
		refusal := join.CheckNodeKey(now.Store.View(), s.Name(), key)
		if !isOfNamesake(refusal) {
			return nil
		}
		s.Host.Say("the restored cluster knows another machine as node %s; checking for %v that it is away", s.Name(), reconnectTimeout)
		responds := func() bool { return t.responds(ctx, s.Name()) }
		if err := staysAway(ctx, responds, reconnectTimeout); err != nil {
			return fmt.Errorf("%s cannot become node %s: %w", s.Host.Label, s.Name(), err)
		}
		if err := t.First().Post(ctx, join.PathReassignNode, join.Reassignment{Node: s.Name(), KeyHash: key}); err != nil {
			return fmt.Errorf("give the node name %s to %s: %w", s.Name(), s.Host.Label, err)
		}
		s.Host.Say("is node %s now. The cluster refuses the other machine, whose volumes stay on its disk", s.Name())
		return nil
	})
}

// isOfNamesake reports whether a key is refused only because another machine has its name. A revoked key stays revoked.
func isOfNamesake(refusal error) bool {
	return errors.Is(refusal, join.ErrNodeName) && !errors.Is(refusal, join.ErrRevoked)
}

var errNamesakeConnected = errors.New("another machine with that name is connected: list that one instead, or switch it off")

// staysAway asks for a while, because the servers may just have started.
func staysAway(ctx context.Context, responds func() bool, patience time.Duration) error {
	for began := time.Now(); !responds(); {
		if time.Since(began) >= patience || !backoff.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
	}
	return errNamesakeConnected
}
