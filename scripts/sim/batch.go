package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/runner"
)

const progressEvery = 30 * time.Second

// batch runs a range of seeds.
type batch struct {
	first             uint64
	seeds, parallel   int
	keepGoing, shrink bool
	with              plan.Kind // if set, only seeds with such a fault run
	nodes             *bool     // if set, only seeds with nodes run, or only those without
	out               io.Writer

	mu             sync.Mutex
	done           int
	cpu, simulated time.Duration
	reached        map[string]int // how many seeds have reached each case
	failures       map[uint64]runner.Result
	reported       time.Time
}

func (b *batch) run(ctx context.Context, r *runner.Runner) error {
	b.reached, b.failures, b.reported = map[string]int{}, map[uint64]runner.Result{}, time.Now()
	runs, running := errgroup.WithContext(ctx)
	runs.SetLimit(b.parallel)
	for seed, started := b.first, 0; started < b.seeds && running.Err() == nil && !b.stopped(); seed++ {
		p := plan.New(seed)
		if !b.selects(p) {
			continue
		}
		started++
		runs.Go(func() error {
			result, err := r.Run(running, p, nil)
			if err == nil {
				b.add(p, result)
			}
			return err
		})
	}
	err := errors.Join(runs.Wait(), ctx.Err())
	for _, what := range slices.Sorted(maps.Keys(b.reached)) {
		fmt.Fprintf(b.out, "%7d seeds with %s\n", b.reached[what], what)
	}
	b.progress()
	if err != nil || len(b.failures) == 0 {
		return err
	}
	failed := slices.Sorted(maps.Keys(b.failures))
	if b.shrink {
		err = shrink(ctx, r, plan.New(failed[0]), b.failures[failed[0]], b.out)
	}
	return errors.Join(err, fmt.Errorf("%w with the seeds %v", errFailed, failed))
}

func (b *batch) selects(p plan.Plan) bool {
	return (b.nodes == nil || *b.nodes == (p.Nodes > 0)) && (b.with == "" || p.Has(b.with))
}

// selectsAny is false if a search for seeds would never end. Every kind is in more than one seed of a hundred.
func (b *batch) selectsAny() bool {
	for seed := range uint64(2000) {
		if b.selects(plan.New(seed)) {
			return true
		}
	}
	return false
}

func (b *batch) stopped() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.failures) > 0 && !b.keepGoing
}

func (b *batch) add(p plan.Plan, result runner.Result) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.done, b.cpu, b.simulated = b.done+1, b.cpu+result.CPU, b.simulated+result.Simulated
	for what := range result.Counts {
		b.reached[what]++
	}
	if result.Check() != "" {
		b.failures[p.Seed] = result
		report(b.out, p, result)
	}
	if time.Since(b.reported) > progressEvery {
		b.progress()
	}
}

func (b *batch) progress() {
	b.reported = time.Now()
	fmt.Fprintf(b.out, "%d of %d seeds, %d failed; %v simulated in %v of CPU time\n", b.done, b.seeds, len(b.failures), b.simulated.Round(time.Second), b.cpu.Round(time.Second))
}
