//go:build soak

package e2e

import "testing"

//gate:release
func TestNodeThatCannotStartPodsForOtherReasons(t *testing.T) {
	testNodeFaults(t,
		nodeFault{"no inodes", "out of inodes", "mkdir data/filler; ! seq -f data/filler/%g 2000 | xargs touch 2>/dev/null", "rm -r data/filler"},
		nodeFault{"read-only disk", "read-only file system", "mount --bind data/containers data/containers; mount -o remount,bind,ro data/containers", "umount data/containers"},
		nodeFault{"broken runtime", "a test pod failed", "mount -t tmpfs -o ro none run/pods", "umount run/pods"})
}
