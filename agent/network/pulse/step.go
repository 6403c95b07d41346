package pulse

import (
	"net/netip"
	"time"
)

// Step is for a caller that sends the probes itself, in place of Run. It takes the replies since the
// last step, and returns whom to probe now and the time to the next step. One goroutine calls it.
func (w *Watch) Step(now time.Time, replies []netip.Addr) (probes []netip.Addr, wait time.Duration) {
	return w.step(now, replies)
}
