package task

import (
	"testing"
	"time"
)

// TestServersPingTogether: also those that ask at different rates, and that began at
// different times.
func TestServersPingTogether(t *testing.T) {
	t.Parallel()
	const ping = 50 * time.Millisecond
	moment := time.Unix(1000, 0)
	for early := time.Nanosecond; early <= ping; early += 999_983 * time.Nanosecond {
		for _, every := range []time.Duration{ping, 2 * ping} {
			if wait := UntilTick(moment.Add(-early), every); wait != early {
				t.Errorf("%v before a moment of pings every %v the next one is in %v", early, every, wait)
			}
		}
	}
}
