package deploy

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

const (
	// leaderTimeout is how long a server that leads with new settings may fail to write.
	leaderTimeout = 15 * time.Second
	// timerMargin covers the checks that are in flight when a timeout ends.
	timerMargin = 2 * time.Minute
)

// trialOf describes a step in the change of the service's file.
func trialOf(s *service) remote.Trial { return remote.Trial{Role: s.role, Stage: s.host.stage} }

// replaceFile needs no trial: either no value changes, or the service cannot start with its old file.
func (c *change) replaceFile(ctx context.Context) error {
	if c.broken {
		c.host.say("replacing %s, with which %s %s does not start", c.role.Config(), c.role, c.name())
	}
	trial := trialOf(c.service)
	trial.Old, trial.New, trial.Broken = c.oldText, c.newText, c.broken
	c.settings = c.next
	return do(ctx, c.host, remote.ReplaceConfig, trial)
}

// try restarts a service with its new file, and goes back unless it works.
func (u *up) try(ctx context.Context, c *change) (failure error) {
	h, writes := c.host, c.role == layout.Server && u.writesWork(ctx)
	trial := trialOf(c.service)
	trial.Old, trial.New, trial.Timeout = c.oldText, c.newText, u.Timeout+timerMargin
	started, err := query(ctx, h, remote.BeginTrial, trial)
	if err == nil {
		err = awaitRestarted(ctx, u.run, c.service, started)
	}
	if err == nil && c.role == layout.Server {
		err = u.tryAsLeader(ctx, c, writes)
	} else if err == nil {
		err = u.updateNode(ctx, c.name(), c.old, c.next)
		defer func() {
			if failure != nil && ctx.Err() == nil {
				failure = errors.Join(failure, u.updateNode(ctx, c.name(), c.next, c.old))
			}
		}()
	}
	if err == nil {
		err = do(ctx, h, remote.ConfirmTrial, trial)
	}
	if err != nil {
		return errors.Join(err, u.goBack(ctx, c.service))
	}
	c.settings = c.next
	h.say("%s %s is healthy with the new settings", c.role, c.name())
	return nil
}

// tryAsLeader finds the values that harm only the leader, while the other servers can still take over.
func (u *up) tryAsLeader(ctx context.Context, c *change, writes bool) error {
	trial := trialOf(c.service)
	trial.Timeout = timerMargin
	err := u.awaitBriefly(ctx, stablePolls, func() error {
		if err := do(ctx, c.host, remote.ExtendTrial, trial); err != nil { // a bad leader must not stay for long
			return err
		}
		if err := u.checkService(ctx, c.service); err != nil {
			return err
		}
		if u.cluster.Leader != c.name() {
			if err := c.post(ctx, wire.PathTransfer, wire.TransferRequest{Name: c.name()}); err != nil {
				return err
			}
		}
		m, err := c.in(u.cluster)
		if err != nil || !writes {
			return err
		}
		return writeSettings(ctx, c.service, m.Address)
	})
	if err != nil {
		return fmt.Errorf("%s: server %s does not work as the leader with the new settings: %w", c.host.label, c.name(), err)
	}
	return nil
}

// awaitBriefly gives up after leaderTimeout, but not for a failure or two on a slow machine.
func (u *up) awaitBriefly(ctx context.Context, times int, check func() error) error {
	began, failures := time.Now(), 0
	return u.await(ctx, u.Timeout, times, func() error {
		err := check()
		if err == nil {
			return nil
		}
		if failures++; failures > stablePolls && time.Since(began) > leaderTimeout {
			return permanent(err)
		}
		return err
	})
}

// writeSettings creates and deletes an object of a usual size, through the server at the address.
func writeSettings(ctx context.Context, s *service, address string) error {
	collection := address + "/api/v1/namespaces/default/configmaps"
	probe := &corev1.ConfigMap{Data: map[string]string{"padding": strings.Repeat(" ", 16<<10)}}
	probe.Name = "shepherd-write-probe"
	return errors.Join(s.post(ctx, collection, probe), s.remove(ctx, collection+"/"+probe.Name))
}

// writesWork is false if the change may be the remedy for refused writes, as for a full storage quota.
func (u *up) writesWork(ctx context.Context) bool {
	err := u.awaitBriefly(ctx, 1, func() error { return writeSettings(ctx, u.first(), anyServer) })
	if err != nil && ctx.Err() == nil {
		u.say("warning: writes fail before the change, so they are not tested after it: %v", err)
	}
	return err == nil
}

// goBack ends a trial with the old file, also after an interrupt. The new one is kept as ROLE.yaml.rejected.
func (u *up) goBack(ctx context.Context, s *service) error {
	h := s.host
	h.say("going back to the earlier settings of %s %s", s.role, s.name())
	step, cancel := context.WithTimeout(context.WithoutCancel(ctx), timerMargin)
	defer cancel()
	started, err := query(step, h, remote.RejectTrial, trialOf(s))
	if err != nil {
		return fmt.Errorf("%w\nIf its file has changed, %s goes back by itself within %v, unless it reboots; the next `cluster up` checks that", err, h.label, u.Timeout+timerMargin)
	}
	if err := awaitRestarted(ctx, u.run, s, started); err != nil {
		return fmt.Errorf("with its earlier settings, too: %w", err)
	}
	h.say("%s %s is healthy with its earlier settings", s.role, s.name())
	return nil
}

// endTrials takes back what an interrupted run has left unconfirmed.
func (u *up) endTrials(ctx context.Context) error {
	for _, s := range u.services(func(s *service) bool { return s.onTrial }) {
		s.host.say("an interrupted run has left %s %s with unconfirmed settings", s.role, s.name())
		if u.DryRun {
			continue
		}
		err := u.await(ctx, u.Timeout, 1, func() error {
			status, err := u.first().status(ctx)
			if err != nil {
				return nil // there is no quorum to lose, and going back may be the repair
			}
			return mayRestart(s, status)
		})
		if err != nil {
			return err
		}
		if err := u.goBack(ctx, s); err != nil {
			return err
		}
		if err := s.host.inspect(ctx); err != nil {
			return err
		}
	}
	return nil
}
