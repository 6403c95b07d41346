//go:build soak

package lifecycle

import (
	"testing"

	"github.com/shepherd-project/shepherd/scripts/machines"
)

// TestUpOnIPv6OnlyMachines installs without any setting, and loses the leader and a whole machine.
//
//gate:release operations
func TestUpOnIPv6OnlyMachines(t *testing.T) {
	s := newSiteOn(t, machines.IPv6Only, "a", "b", "c")
	laptop := s.laptop
	laptop.ok("sheepctl cluster up a b c", "3 server(s) and 3 node(s)")
	s.hosts["a"].ok("sheepctl cluster join-command agent", "["+s.hosts["a"].IP+"]:9876")
	pod := laptop.runPod("web", s.hosts["a"])
	laptop.ok("sheepctl logs web; sheepctl get pod web -o wide", "fd00:10:42:")
	laptop.ok("sheepctl drill --fault kill", "passed")
	laptop.ok("sheepctl drill --fault unplug --node c", "passed")
	laptop.await("sheepctl doctor")
	laptop.ok("sheepctl cluster status", "Nodes: 3 of 3 Ready")
	pod()
}
