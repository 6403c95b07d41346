//go:build soak

package e2e

import (
	"testing"
	"time"
)

// TestSurplusGoesWithoutAFailedRequest unplugs a worker until its pods have replacements, and plugs
// it in again. All settings are the defaults.
//
//gate:release operations
func TestSurplusGoesWithoutAFailedRequest(t *testing.T) {
	c := newCluster(t, 3, usualConfig)
	c.sheepctl(t).apply(t, manifest("web", 6))
	c.awaitPlacement(t, "web", "w1:2 w2:2 w3:2")

	unplugged := time.Now()
	noError(t, c.workers[2].Unplug())
	c.awaitPlacement(t, "web", "w1:3 w2:3 w3:2")
	t.Logf("all replicas were available %v after the unplug", time.Since(unplugged).Round(100*time.Millisecond))

	stop := c.request(t, "web")
	noError(t, c.workers[2].Plug())
	c.awaitPlacement(t, "web", "w1:2 w2:2 w3:2")
	stop()
}
