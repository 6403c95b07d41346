package plan

import (
	"context"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// Func computes the commands that bring the keys in the world's scope to their desired
// state. It reads no clock and does no I/O.
type Func = func(*World) (*Plan, error)

// GatherFunc adds inputs from outside the store to a world, before the planner runs. It may do I/O.
type GatherFunc = func(context.Context, *World)

// Controller is a planner and its triggers. It serves one term of leadership. One goroutine calls
// Affects, Gather and Plan, so they may share state; Kicks, Poll and Background run concurrently.
type Controller struct {
	Name   string // in logs and metrics
	Period time.Duration
	// FixedPeriod turns off the idle backoff, for planners whose inputs change without an event.
	FixedPeriod bool
	// Kinds are the watched resources; nil means all. A change of one starts a reconcile, unless
	// Kicks is set and returns false.
	Kinds []string
	Kicks func(fsm.Event) bool
	// CustomKinds adds all custom resources to Kinds.
	CustomKinds bool
	// Affects maps a change to the keys to plan. Without it, every reconcile plans everything.
	Affects func(*Impact)
	// Sweeps are the resources whose keys the periodic resync plans, in slices. Without any, every
	// tick plans everything. MoreSweeps adds resources at the start of each round.
	Sweeps     []string
	MoreSweeps func(*fsm.View) []string
	// SweepExpires says that only the sweep finds expired objects. Such a sweep runs faster.
	SweepExpires bool
	// RetryOnAdmissionChange requeues the blocked keys when a quota, limit range or other input of admission changes.
	RetryOnAdmissionChange bool
	// SkipAdmission lets all writes skip admission. No quota or webhook may keep the cluster from starting,
	// or from moving pods off a dead node: the webhook itself may have run there.
	SkipAdmission bool
	// PassWithoutKeys runs a pass in every reconcile, even if no key is queued.
	PassWithoutKeys bool
	// Poll, if set, describes an input from outside the store. A change of it starts a reconcile.
	Poll func() string
	// Background, if set, runs beside the loop until ctx ends, for I/O that must not delay a pass.
	// kick starts a reconcile, and does not block.
	Background func(ctx context.Context, kick func())
	Gather     GatherFunc // may be nil
	Plan       Func
	// Observe, if set, is called after each pass whose plan was proposed. It is for metrics only.
	Observe func(Pass)
}

// Pass describes a finished pass.
type Pass struct {
	Start, End time.Duration   // monotonic times since the controller's start
	Planning   time.Duration   // the part that the planner took
	Partial    bool            // as in World
	After      *index.Snapshot // has the commands that were applied
}

// Watches reports whether changes of a resource matter to the controller.
func (c *Controller) Watches(resource string) bool {
	return c.Kinds == nil || slices.Contains(c.Kinds, resource) || c.CustomKinds && res.IsCustom(resource)
}
