// Package poll repeats a check with a pause that grows with the time waited so far.
//
// Most waits of sheepctl's commands end within a second, and a fixed pause would be most of their time. Their
// checks combine several objects with an agent's status or a site's response, so no single watch can end them.
package poll

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
)

const (
	minPause = 20 * time.Millisecond
	// MaxPause sets the load of a long wait.
	MaxPause = 500 * time.Millisecond
	// waitPerPause is the time waited so far, divided by the next pause. So a pause adds a fifth to a wait at most.
	waitPerPause = 5
)

// Pause returns how long to sleep before the next check of a wait that has lasted so long.
func Pause(waited, longest time.Duration) time.Duration {
	return min(max(waited/waitPerPause, minPause), longest)
}

// Until calls check at once, and again until it is done or fails, or the context ends.
func Until(ctx context.Context, check wait.ConditionWithContextFunc) error {
	const immediate, sliding = true, true
	began := time.Now()
	pause := func() time.Duration { return Pause(time.Since(began), MaxPause) }
	return wait.DelayFunc(pause).Until(ctx, immediate, sliding, check)
}
