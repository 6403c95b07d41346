//go:build soak

package survey

import "testing"

// TestEveryOldLog enumerates the accidents of one, two and three servers. Each takes about a second of CPU time.
// Those from which all servers return happen again with a late network, and with a restart of the current server.
//
//gate:release data
func TestEveryOldLog(t *testing.T) {
	for servers := 1; servers <= 3; servers++ {
		runAccidents(t, allAccidents(servers))
	}
	for servers := 2; servers <= 3; servers++ {
		runComplications(t, allAccidents(servers))
	}
}
