package main

import (
	"context"
	"errors"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
)

// holdFull switches the nodes of the grown cluster to the full protocol, one after the other,
// and measures it again. A rollout with -full needs more CPU than a small machine has.
func (r *run) holdFull(s *shepherd) error {
	ctx, cancel := context.WithTimeout(r.ctx, r.limit)
	defer cancel()
	term := s.term
	for n := range r.fleet.Range {
		n.(*node).startRest()
		harness.Sleep(ctx, 50*time.Millisecond) // each lists all Services and EndpointSlices
	}
	r.settle(ctx)
	err := errors.Join(r.measureIdleAs(ctx, mFullIdle, mFullMemory), r.sample(ctx, mFullDeployment, "full", r.deployment))
	if unwell := s.whole(ctx); unwell != nil {
		return errors.Join(err, unwell)
	}
	r.record(mFullElections, float64(s.term-term))
	return errors.Join(err, poll(ctx, r.countNotReady))
}
