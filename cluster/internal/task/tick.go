package task

import "time"

// UntilTick returns the time until the next multiple of a period, by the wall clock. All
// servers send their pings at these moments, because a wakeup costs an idle server more than
// a ping and its response. A clock that is wrong or jumps only spreads the pings.
func UntilTick(now time.Time, period time.Duration) time.Duration {
	return period - time.Duration(now.UnixNano())%period
}

// NextTick receives once, at the next multiple of a period.
func NextTick(period time.Duration) <-chan time.Time {
	return time.After(UntilTick(time.Now(), period))
}
