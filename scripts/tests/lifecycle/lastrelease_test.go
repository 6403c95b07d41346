package lifecycle

import (
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestUpgradeFromTheLastRelease upgrades a cluster that the last release has installed, under a pod
// and writes. That release's sheepctl must go on working.
func TestUpgradeFromTheLastRelease(t *testing.T) {
	testenv.History(t, lastRelease)
	s := newSite(t, "a", "b", "c")
	need(t, "previous")
	const previous = "/builds/previous/bin/sheepctl "
	laptop := s.laptop
	laptop.ok(previous + "cluster up --servers a,b,c --workers b --from /builds/previous/bin")
	checkWrites := s.write()
	checkPod := laptop.runPod("web", s.hosts["b"])

	laptop.ok("sheepctl cluster upgrade --no-encryption --from /builds/new/bin", "upgraded to v9.0.0")
	checkWrites()
	checkPod()
	laptop.ok(previous+"cluster status; "+previous+"get pods", "v9.0.0", "v9.0.0", "v9.0.0", "Running")
}
