package plan

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// MaxClockSkew is how far in the future a stored date may be. A later one came from a wrong clock,
// and nothing may wait for it.
const MaxClockSkew = 10 * time.Minute

// AdjustTime returns a stored date as the current clock would have shown it.
//
// The cluster time follows the voters' wall clocks, so it can step in either direction. A planner
// that measures a wait from a stored date passes it through AdjustTime or Elapsed. Then no step
// shortens the wait, and no date that a step left in the future prolongs it without end.
func (w *World) AdjustTime(date time.Time) time.Time { return w.Steps.Adjust(date, w.Now) }

// Elapsed is the time that has really passed since a stored date.
func (w *World) Elapsed(date time.Time) time.Duration { return w.Now.Sub(w.AdjustTime(date)) }

// Timestamp is the cluster time in whole seconds, as objects store it.
func (w *World) Timestamp() metav1.Time { return metav1.NewTime(w.Now.UTC().Truncate(1e9)) }

// TimestampCeil is the cluster time, rounded up to a whole second. It is for times from which
// a grace is counted: rounded down, the grace would end too early.
func (w *World) TimestampCeil() metav1.Time {
	return metav1.NewTime(w.Now.UTC().Add(time.Second - 1).Truncate(time.Second))
}

// Seconds converts a field of the API to a duration.
func Seconds(n int32) time.Duration { return time.Duration(n) * time.Second }
