package daemons

import (
	"time"
)

// PollPause is how long a test that waits for a daemon sleeps before its next check, given the time
// since the first check and the duration of the last. A wait with a cheap check ends about 5% late.
// A check that starts a client leaves CPU time for what it waits for.
//
// Deprecated: Use testenv.Poll.
func PollPause(waited, took time.Duration) time.Duration {
	return min(max(20*time.Millisecond, waited/20, took), 250*time.Millisecond)
}
