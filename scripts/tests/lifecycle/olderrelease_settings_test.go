package lifecycle

import (
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestChangeSettingsOfAnOlderRelease has a machine whose own sheepctl is no executor, so the timer needs a copy.
//
//gate:release operations
func TestChangeSettingsOfAnOlderRelease(t *testing.T) {
	testenv.History(t, beforeExecutor)
	s := newSite(t, "a")
	need(t, "no-executor")
	laptop, a := s.laptop, s.hosts["a"]
	const older = "/builds/no-executor/bin"
	laptop.ok("echo 'machines: [a]' >cluster.yaml; " + older + "/" + upWithFile + " --from " + older)
	laptop.ok("echo 'worker-settings: {max-pods: 50}' >>cluster.yaml")

	a.ok("mount --bind -o ro /usr/local/bin /usr/local/bin")
	running := a.unchanged(daemons + "; cat /etc/shepherd/agent.yaml")
	laptop.fails(upWithFile, "needs a copy of sheepctl", "read-only file system")
	running()

	a.ok("umount /usr/local/bin")
	laptop.ok(upWithFile, "uploading sheepctl", "agent a is healthy with the new settings")
	a.await("! ls -d /var/lib/shepherd-upload* && ! ls /usr/local/bin/*-rollback")
}
