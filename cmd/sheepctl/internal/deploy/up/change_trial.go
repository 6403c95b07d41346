package up

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/operation"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/restart"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

const (
	// leaderTimeout is how long a server that leads with new settings may fail to write.
	leaderTimeout = 15 * time.Second
	// timerMargin covers the checks that are in flight when a timeout ends.
	timerMargin = 2 * time.Minute
)

// trialOf describes a step in the change of the service's file.
func trialOf(s *machine.Service) remote.Trial { return remote.Trial{Role: s.Role, Stage: s.Host.Stage} }

// replaceFile needs no trial: either no value changes, or the service cannot start with its old file.
func (c *change) replaceFile(ctx context.Context) error {
	if c.broken {
		c.Host.Say("replacing %s, with which %s %s does not start", c.Role.Config(), c.Role, c.Name())
	}
	trial := trialOf(c.Service)
	trial.Old, trial.New, trial.Broken = c.oldText, c.newText, c.broken
	c.Settings = c.next
	return machine.Do(ctx, c.Host, remote.ReplaceConfig, trial)
}

// try restarts a service with its new file, and goes back unless it works.
func (u *up) try(ctx context.Context, c *change) (failure error) {
	h, writes := c.Host, c.Role == layout.Server && u.writesWork(ctx)
	trial := trialOf(c.Service)
	trial.Old, trial.New, trial.Timeout = c.oldText, c.newText, u.Timeout+timerMargin
	started, err := machine.Query(ctx, h, remote.BeginTrial, trial)
	if err == nil {
		err = restart.AwaitRestarted(ctx, u.Connection, c.Service, started)
	}
	if err == nil && c.Role == layout.Server {
		err = u.tryAsLeader(ctx, c, writes)
	} else if err == nil {
		err = u.updateNode(ctx, c.Name(), c.old, c.next)
		defer func() {
			if failure != nil && ctx.Err() == nil {
				failure = errors.Join(failure, u.updateNode(ctx, c.Name(), c.next, c.old))
			}
		}()
	}
	if err == nil {
		err = machine.Do(ctx, h, remote.ConfirmTrial, trial)
	}
	if err != nil {
		return errors.Join(err, u.goBack(ctx, c.Service))
	}
	c.Settings = c.next
	h.Say("%s %s is healthy with the new settings", c.Role, c.Name())
	return nil
}

// tryAsLeader finds the values that harm only the leader, while the other servers can still take over.
func (u *up) tryAsLeader(ctx context.Context, c *change, writes bool) error {
	trial := trialOf(c.Service)
	trial.Timeout = timerMargin
	err := u.awaitBriefly(ctx, restart.StablePolls, func() error {
		if err := machine.Do(ctx, c.Host, remote.ExtendTrial, trial); err != nil { // a bad leader must not stay for long
			return err
		}
		if err := u.CheckService(ctx, c.Service); err != nil {
			return err
		}
		if u.Cluster.Leader != c.Name() {
			if err := c.Post(ctx, wire.PathTransfer, wire.TransferRequest{Name: c.Name()}); err != nil {
				return err
			}
		}
		m, err := c.In(u.Cluster)
		if err != nil || !writes {
			return err
		}
		return probeWrite(ctx, c.Service, m.Address)
	})
	if err != nil {
		return fmt.Errorf("%s: server %s does not work as the leader with the new settings: %w", c.Host.Label, c.Name(), err)
	}
	return nil
}

// awaitBriefly gives up after leaderTimeout, but not for a failure or two on a slow machine.
func (u *up) awaitBriefly(ctx context.Context, times int, check func() error) error {
	began, failures := time.Now(), 0
	return u.Await(ctx, u.Timeout, times, func() error {
		err := check()
		if err == nil {
			return nil
		}
		if failures++; failures > restart.StablePolls && time.Since(began) > leaderTimeout {
			return dialogue.Permanent(err)
		}
		return err
	})
}

// probeWrite creates and deletes an object of a usual size, through the server at the address.
func probeWrite(ctx context.Context, s *machine.Service, address string) error {
	collection := address + "/api/v1/namespaces/default/configmaps"
	probe := &corev1.ConfigMap{Data: map[string]string{"padding": strings.Repeat(" ", 16<<10)}}
	probe.Name, probe.Labels = "shepherd-write-probe", map[string]string{operation.LabelDrill: "write-probe"}
	return errors.Join(s.Post(ctx, collection, probe), s.Remove(ctx, collection+"/"+probe.Name))
}

// writesWork is false if the change may be the remedy for refused writes, as for a full storage quota.
func (u *up) writesWork(ctx context.Context) bool {
	err := u.awaitBriefly(ctx, 1, func() error { return probeWrite(ctx, u.First(), machine.AnyServer) })
	if err != nil && ctx.Err() == nil {
		u.Say("warning: writes fail before the change, so they are not tested after it: %v", err)
	}
	return err == nil
}

// goBack ends a trial with the old file, also after an interrupt. The new one is kept as ROLE.yaml.rejected.
func (u *up) goBack(ctx context.Context, s *machine.Service) error {
	h := s.Host
	h.Say("going back to the earlier settings of %s %s", s.Role, s.Name())
	step, cancel := context.WithTimeout(context.WithoutCancel(ctx), timerMargin)
	defer cancel()
	started, err := machine.Query(step, h, remote.RejectTrial, trialOf(s))
	if err != nil {
		return fmt.Errorf("%w\nIf its file has changed, %s goes back by itself within %v, unless it reboots; the next `cluster up` checks that", err, h.Label, u.Timeout+timerMargin)
	}
	if err := restart.AwaitRestarted(ctx, u.Connection, s, started); err != nil {
		return fmt.Errorf("with its earlier settings, too: %w", err)
	}
	h.Say("%s %s is healthy with its earlier settings", s.Role, s.Name())
	return nil
}

// endTrials takes back what an interrupted run has left unconfirmed.
func (u *up) endTrials(ctx context.Context) error {
	for _, s := range u.Services(func(s *machine.Service) bool { return s.OnTrial }) {
		s.Host.Say("an interrupted run has left %s %s with unconfirmed settings", s.Role, s.Name())
		if u.DryRun {
			continue
		}
		err := u.Await(ctx, u.Timeout, 1, func() error {
			status, err := u.First().Status(ctx)
			if err != nil {
				return nil // there is no quorum to lose, and going back may be the repair
			}
			return restart.MayRestart(s, status)
		})
		if err != nil {
			return err
		}
		if err := u.goBack(ctx, s); err != nil {
			return err
		}
		if err := s.Host.Inspect(ctx); err != nil {
			return err
		}
	}
	return nil
}
