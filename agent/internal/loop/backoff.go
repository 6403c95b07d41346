package loop

import (
	"math/rand/v2"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/backoff"
)

// Backoff is an exponential back-off with jitter: many agents that lost the same
// server must not come back at the same moment.
type Backoff struct {
	Base, Limit time.Duration
	failures    int
}

// Next counts a failure, and returns the delay before the next attempt.
func (r *Backoff) Next() time.Duration {
	d := backoff.Exponential{Base: r.Base, Limit: r.Limit}.Delay(r.failures)
	r.failures++
	return backoff.Jitter(d, rand.N[time.Duration])
}

func (r *Backoff) Reset() { r.failures = 0 }

// Level is that of a message about a failure: a warning for the first in a row.
func (r *Backoff) Level() hclog.Level {
	if r.failures == 0 {
		return hclog.Warn
	}
	return hclog.Debug
}
