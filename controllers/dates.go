package controllers

import "time"

// The cluster time follows the voters' wall clocks, so it can step in either direction. A planner
// that measures a wait from a stored date passes it through adjust or elapsed. Then no step
// shortens the wait, and no date that a step left in the future prolongs it without end.

// readTime sets now and the steps that led to it.
func (env *runnerEnv) readTime(w *world) {
	for {
		w.steps, w.now = env.Store.View().Steps(), env.Now()
		if env.Store.View().Steps().Offset == w.steps.Offset { // else now may be from after another step
			return
		}
	}
}

// adjust returns a stored date as the present clock would have shown it.
func (w *world) adjust(date time.Time) time.Time { return w.steps.Adjust(date, w.now) }

// elapsed is the time that has really passed since a stored date.
func (w *world) elapsed(date time.Time) time.Duration { return w.now.Sub(w.adjust(date)) }
