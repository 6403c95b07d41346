package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

type step = func(context.Context) error

func steps(ctx context.Context, list ...step) error {
	for _, step := range list {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// command is what an operation puts into the frame that all share:
//
//  1. findMachines  those that the user has listed, or else those of the description (find.go)
//  2. choose        apply the request to them
//  3. exclusively   take the cluster's lease; at the end, update the description (describe.go)
//  4. plan          check everything, and say what will happen and what it costs; then ask, or end a dry run
//  5. act           a failure says what is still down, and how to go on
//  6. verify        the change is made, and must show its effect
type command struct {
	everyMachine bool // the description's workers are needed too
	needsLeader  bool
	// mayAppear reports whether a failure to find the machines is worth waiting for. It may be nil.
	mayAppear func(context.Context) bool

	choose, plan, act, verify []step
	// resume ends what an interrupted run has left, before the plan.
	resume []step
	// stoppedAt describes an unfinished act. It may be nil.
	stoppedAt func() string
	installs  bool
}

func (o Options) begin() *run {
	c := newConsole(o.Out)
	return &run{Options: o, console: c, link: newLink(c)}
}

// execute cleans up even after an interrupt.
func (r *run) execute(ctx context.Context, c command) (err error) {
	if err := r.validate(); err != nil {
		return err
	}
	sessions, endSessions := context.WithCancel(context.WithoutCancel(ctx))
	options := linkOptions{
		SSHConfig: r.SSHConfig, SSHKey: r.SSHKey, AcceptNewHostKeys: r.AcceptNewHostKeys, From: r.From,
		DryRun: r.DryRun, Simulation: r.Simulation,
		OnlyOwnServer: r.restoring,
	}
	if err := r.link.open(sessions, options); err != nil {
		endSessions()
		return err
	}
	var reporter sync.WaitGroup
	reporter.Go(func() { r.breakSilence(sessions) })
	defer func() {
		err = errors.Join(err, r.link.close(slices.Concat(r.hosts, r.aliases)))
		endSessions()
		reporter.Wait()
	}()
	r.enter("looking for the machines")
	err = r.await(ctx, r.Timeout, 1, func() error {
		err := r.findMachines(ctx, c)
		if err != nil && (c.mayAppear == nil || !c.mayAppear(ctx)) {
			return permanent(err)
		}
		return err
	})
	if err != nil {
		return unchanged(orInterrupt(ctx, err))
	}
	r.enter("checking the cluster and its machines")
	return r.exclusively(ctx, func() error { return r.planAndAct(ctx, c) })
}

func (r *run) planAndAct(ctx context.Context, c command) error {
	defer r.enter("recording the result")
	if err := steps(ctx, c.resume...); err != nil {
		return r.unfinished(ctx, c, err)
	}
	changed := "changed"
	if c.installs {
		changed = "installed or changed"
	}
	switch err := orInterrupt(ctx, steps(ctx, append(c.plan, r.confirm)...)); {
	case err != nil && c.installs:
		return untouched{fmt.Errorf("%w\nNothing was %s", err, changed)}
	case err != nil:
		return unchanged(err)
	case r.DryRun && r.hasWarnings():
		r.say("dry run: nothing was %s. The warnings above say what the command would cost", changed)
		return nil
	case r.DryRun:
		r.say("dry run: all checks passed, nothing was %s", changed)
		return nil
	}
	r.enter("working")
	if err := steps(ctx, c.act...); err != nil {
		return r.unfinished(ctx, c, err)
	}
	r.enter("checking the result")
	return orInterrupt(ctx, steps(ctx, c.verify...))
}

func orInterrupt(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return errors.New("interrupted")
	}
	return err
}

// untouched is the failure of a command that has changed no machine.
type untouched struct{ error }

func (e untouched) Unwrap() error { return e.error }

func unchanged(err error) error { return untouched{fmt.Errorf("%w\nNo machine was changed", err)} }

// unfinished adds to a failure or an interrupt what it leaves behind.
func (r *run) unfinished(ctx context.Context, c command, err error) error {
	if errors.As(err, &untouched{}) {
		return err
	}
	err = orInterrupt(ctx, err)
	if c.stoppedAt != nil {
		err = fmt.Errorf("%w\n%s", err, c.stoppedAt())
	}
	if r.first().member() && !r.restoring { // a restored cluster reports the health of the backup's time
		err = fmt.Errorf("%w\n%s", err, r.stillDown())
	}
	return fmt.Errorf("%w\nTo go on, repair any failure and run the same command again; it continues where it stopped", err)
}

func (r *run) stillDown() string {
	ctx, cancel := context.WithTimeout(r.link.sessions, 10*time.Second)
	defer cancel()
	status, errStatus := r.first().status(ctx)
	nodes, errNodes := r.nodes(ctx)
	pods, errPods := r.pods(ctx)
	if err := cmp.Or(errStatus, errNodes, errPods); err != nil {
		return fmt.Sprintf("What is down is unknown, because the cluster does not respond: %v", err)
	}
	down := slices.Concat(
		collect(status.Members, func(m wire.Member) (string, bool) { return "server " + m.Name, !m.Healthy }),
		collect(nodes, func(n corev1.Node) (string, bool) { return "node " + n.Name, !isReady(n) }),
		collect(pods, func(p corev1.Pod) (string, bool) { return "pod " + nameOf(&p), !wire.PodReady(&p) }))
	if len(down) == 0 {
		return "The cluster reports no server, node or pod as down"
	}
	return "Still down: " + some(down) + "; see `sheepctl doctor`"
}
