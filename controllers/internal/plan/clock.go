package plan

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// MaxClockSkew: if the last run is further in the future than this, the clock was wrong
// then. A CronJob must not wait until the clock is there again.
const MaxClockSkew = 10 * time.Minute

// AdjustTime returns a stored date as the present clock would have shown it.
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

func Seconds(n int32) time.Duration { return time.Duration(n) * time.Second }
