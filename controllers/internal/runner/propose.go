package runner

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/controllers/internal/admit"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/fsm"
)

// maxProposals is how many commands of one controller are in flight at once. The log
// writes several of them together.
const maxProposals = 64

// passTimeout is how long a controller proposes one plan before it plans again. One user can cause
// minutes of work, and the changes of others must not wait for it.
const passTimeout = time.Second

// quotaBatchRetries is how often a batch is proposed again without the members that conflict.
const quotaBatchRetries = 8

// roundRobin interleaves the chains of different namespaces, so that the one with the most work
// waits longest.
func roundRobin(chains [][]fsm.Command) [][]fsm.Command {
	var rounds [][][]fsm.Command
	counts := map[string]int{} // chains so far, by namespace
	for _, chain := range chains {
		namespace := ""
		for _, op := range chain[0].Ops[:min(1, len(chain[0].Ops))] {
			namespace = op.Key.Namespace
		}
		round := counts[namespace]
		if round == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[round] = append(rounds[round], chain)
		counts[namespace]++
	}
	return slices.Concat(rounds...)
}

// propose proposes the chains concurrently. Those that remain after passTimeout are planned again.
func (r *Runner) propose(ctx context.Context, p *plan.Plan, batches admit.QuotaBatches) (Result, error) {
	if len(p.Chains) == 0 {
		return Result{}, nil
	}
	var (
		mu     sync.Mutex
		out    Result
		first  error
		next   int
		chains = roundRobin(p.Chains)
	)
	pass, end := context.WithTimeout(context.WithoutCancel(ctx), passTimeout)
	defer end()
	take := func() []fsm.Command {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case first != nil || next == len(chains):
			return nil
		case pass.Err() != nil:
			out.After = plan.MinWait
			return nil
		}
		next++
		return chains[next-1]
	}
	var workers sync.WaitGroup
	for range min(maxProposals, len(chains)) {
		workers.Go(func() {
			for chain := take(); chain != nil; chain = take() {
				applied, complete, err := r.proposeBatch(ctx, chain, batches[&chain[0]])
				mu.Lock()
				out.Changes += applied
				if !complete {
					out.After = plan.ConflictWait
				}
				if err != nil && first == nil {
					first = err
				}
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	return out, first
}

// proposeBatch is proposeChain for a chain that may be a quota batch. After a conflict, the members
// whose decisions still hold are charged to the newest quotas and proposed again: one owner cannot
// stop the others.
func (r *Runner) proposeBatch(ctx context.Context, chain []fsm.Command, b admit.QuotaBatch) (applied int, complete bool, err error) {
	applied, complete, err = r.proposeChain(ctx, chain)
	for try := 0; !complete && applied == 0 && err == nil && !b.Empty() && try < quotaBatchRetries; try++ {
		if chain, err = b.Recharge(r.env.Admission.Steps, r.env.Store.View(), r.env.Index.Current, r.env.Now()); err == nil && !b.Empty() {
			applied, _, err = r.proposeChain(ctx, chain)
		}
	}
	return applied, complete, err
}

// proposeChain proposes the commands of a chain in order. complete is false if one was rejected
// because the state had changed. An error ends the whole pass.
func (r *Runner) proposeChain(ctx context.Context, chain []fsm.Command) (applied int, complete bool, err error) {
	for _, command := range chain {
		command.Term = r.env.Term
		result, err := r.env.Propose(ctx, command)
		switch {
		case err != nil && (ctx.Err() != nil || !r.env.Leading()):
			return applied, false, ErrLeadershipLost
		case err != nil:
			return applied, false, fmt.Errorf("propose: %w", err)
		case result.Code == fsm.OK:
			applied++
		case result.Code == fsm.StaleTerm:
			return applied, false, ErrLeadershipLost
		case result.Code == fsm.Conflict:
			r.env.Conflicts.WithLabelValues(r.Name).Inc()
			r.env.Logger.Debug("conflict, retrying", "name", r.Name, "object", result.FailedKey, "reason", result.Detail)
			return applied, false, nil
		case result.Code == fsm.Malformed:
			// It recurs in each pass, and one user's object may cause it. The other commands must
			// not wait for it.
			r.env.Logger.Error("a planned command can never be applied", "name", r.Name, "object", result.FailedKey, "reason", result.Detail)
			return applied, true, nil
		default:
			return applied, false, fmt.Errorf("propose: %s about %s: %s", result.Code, result.FailedKey, result.Detail)
		}
	}
	return applied, true, nil
}
