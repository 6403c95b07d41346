//go:build soak

package survey

import "testing"

// TestEveryOldLog enumerates the accidents of one, two and three servers. Each takes about a second of CPU time.
//
//gate:release
func TestEveryOldLog(t *testing.T) {
	for servers := 1; servers <= 3; servers++ {
		runAccidents(t, allAccidents(servers))
	}
}
