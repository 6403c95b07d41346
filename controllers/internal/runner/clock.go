package runner

import (
	"time"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// stopwatch returns a function that tells the monotonic time since this call.
func stopwatch() func() time.Duration {
	start := time.Now()
	return func() time.Duration { return time.Since(start) }
}

// The cluster time follows the voters' wall clocks, so it can step in either direction. A planner
// that measures a wait from a stored date passes it through adjust or elapsed. Then no step
// shortens the wait, and no date that a step left in the future prolongs it without end.

// readTime sets now and the steps that led to it.
func (env *Env) readTime(w *plan.World) {
	for {
		w.Steps, w.Now = env.Store.View().Steps(), env.Now()
		if env.Store.View().Steps().Offset == w.Steps.Offset { // else now may be from after another step
			return
		}
	}
}
