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

// readTime sets the world's cluster time, and the steps that led to it.
func (env *Env) readTime(w *plan.World) {
	for {
		w.Steps, w.Now = env.Store.View().Steps(), env.Now()
		if env.Store.View().Steps().Offset == w.Steps.Offset { // else now may be from after another step
			return
		}
	}
}
