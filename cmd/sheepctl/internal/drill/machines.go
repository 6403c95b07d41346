package drill

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/base/lasterror"
)

// runAll loses each machine in turn. It returns no report if no machine has a verdict.
func runAll(ctx context.Context, cfg Config) (*Report, error) {
	fmt.Fprintln(cfg.Progress, "checking that every machine can be lost")
	inspector := &run{Config: cfg}
	names, err := inspector.planMachines(ctx)
	if ctx.Err() != nil {
		return nil, errInterrupted
	} else if err != nil {
		return nil, refusal(err)
	}
	cfg.Rounds = len(names)
	var rounds []*Report
	for i, name := range names {
		fmt.Fprintf(cfg.Progress, "machine %d of %d: %s\n", i+1, len(names), name)
		cfg.Node = name
		var round *Report
		if round, err = inspector.loseWhenHealthy(ctx, cfg, i+1); round != nil {
			rounds = append(rounds, round)
			fmt.Fprintln(cfg.Progress, round.summary())
		}
		if err != nil || !round.Passed {
			break
		}
	}
	if len(rounds) == 0 {
		return nil, err
	}
	report := worst(rounds)
	report.Machines = tabulate(names, rounds)
	if report.Passed && len(rounds) < len(names) {
		report.cutShort(fmt.Sprintf("only %d of %d machines were tested", len(rounds), len(names)), err)
		return report, nil
	}
	return report, err
}

// planMachines names each machine by its node, or else by its server. It fails if the loss of any
// would be refused, so that this shows before the first fault.
func (r *run) planMachines(ctx context.Context) (names []string, err error) {
	r.Cluster.Pinned, r.Fault.Fatal = false, true // the servers' machines are among the victims
	status, err := r.admitted(ctx)
	if err != nil {
		return nil, err
	}
	if err := r.dial(status); err != nil {
		return nil, err
	}
	nodes, err := r.nodes(ctx)
	if err != nil {
		return nil, err
	}
	pods, err := r.pods(ctx)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(machinesHealthy(status.Members, nodes), noFencedPods(pods)); err != nil {
		return nil, err
	}
	covered := map[string]bool{}
	for _, n := range nodes {
		if _, err := r.planMachine(ctx, status, nodes, n.Name); err != nil {
			return nil, err
		}
		names, covered[r.server] = append(names, n.Name), true
	}
	for _, m := range status.Members {
		if covered[m.Name] {
			continue
		}
		if slices.Contains(names, m.Name) {
			return nil, fmt.Errorf("the server %s and the node of that name are different machines, which a drill cannot tell apart: test the others with --node", m.Name)
		}
		if _, err := r.planMachine(ctx, status, nodes, m.Name); err != nil {
			return nil, err
		}
		names = append(names, m.Name)
	}
	slices.Sort(names)
	return names, nil
}

// loseWhenHealthy waits for full health, and then runs a round. It repeats one that is refused, as after
// an election, within HealTimeout: nothing has happened to the cluster then.
func (r *run) loseWhenHealthy(ctx context.Context, cfg Config, round int) (report *Report, err error) {
	var said lasterror.Text
	for start := time.Now(); ; backoff.Sleep(ctx, time.Second) {
		if err = r.healthy(ctx); err != nil {
			err = refusal(fmt.Errorf("the cluster is not fully healthy: %w", err))
		} else if report, err = runRound(ctx, cfg, round); !errors.Is(err, errRefused) {
			return report, err
		}
		switch reason := strings.TrimPrefix(err.Error(), errRefused.Error()+": "); {
		case ctx.Err() != nil:
			return nil, errInterrupted
		case time.Since(start) >= r.HealTimeout:
			return nil, fmt.Errorf("%w (after waiting for --heal-timeout, %v)", err, r.HealTimeout)
		case said.IsNew(err):
			fmt.Fprintln(r.Progress, "waiting:", reason)
		}
	}
}

func (r *run) healthy(ctx context.Context) error {
	status, err := r.Cluster.Ask(ctx)
	if err != nil {
		return err
	}
	if _, err := r.Fault.admit(status); err != nil {
		return err
	}
	nodes, err := r.nodes(ctx)
	if err != nil {
		return err
	}
	if err := machinesHealthy(status.Members, nodes); err != nil {
		return err
	}
	var names []string
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	if _, silent, forbidden := r.askNodes(ctx, names); len(silent) > 0 {
		return errors.Join(fmt.Errorf("the agents of %s do not respond", strings.Join(silent, ", ")), forbidden)
	}
	if err := r.volumesRedundant(ctx, ""); err != nil {
		return err
	}
	pods, err := r.pods(ctx)
	if err != nil {
		return err
	}
	var sets appsv1.ReplicaSetList
	if err := retry(ctx, func(ctx context.Context) error {
		return r.batch.RESTClient().Get().AbsPath("/apis/apps/v1/replicasets").Do(ctx).Into(&sets)
	}); err != nil {
		return fmt.Errorf("list ReplicaSets: %w", err)
	}
	return workloadsSettled(pods, sets.Items)
}
