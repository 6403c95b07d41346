package runner

import (
	"context"

	"github.com/shepherd-project/shepherd/fsm"
)

// Most tests are external, because plantest imports this package.

const (
	FirstSweepDelay = firstSweepDelay
	LargeState      = largeState
	SliceKeys       = sliceKeys
	SliceReads      = sliceReads
	TickReads       = tickReads
)

var (
	ApplyStorageQuota = applyStorageQuota
	ErrStorageQuota   = errStorageQuota
	RoundRobin        = roundRobin
)

func (r *Runner) Sweeping() bool { return r.sweep.Active() }

func (r *Runner) Pass(ctx context.Context, keys ...fsm.Key) error {
	return r.passQueued(ctx, r.current(), keys, &Result{})
}
