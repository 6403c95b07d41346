package lifecycle

import "testing"

// TestChangeSettingsWithoutAnExecutor has a machine whose own sheepctl cannot do the work, so the timer needs a copy.
//
//gate:release operations
func TestChangeSettingsWithoutAnExecutor(t *testing.T) {
	s := newSite(t, "a")
	laptop, a := s.laptop, s.hosts["a"]
	laptop.ok("echo 'machines: [a]' >cluster.yaml; " + upWithFile)
	a.ok("ln -sf /usr/bin/false /usr/local/bin/sheepctl")
	laptop.ok("echo 'worker-settings: {max-pods: 50}' >>cluster.yaml")

	a.ok("mount --bind -o ro /usr/local/bin /usr/local/bin")
	running := a.unchanged(daemons + "; cat /etc/shepherd/agent.yaml")
	laptop.fails(upWithFile, "needs a copy of sheepctl", "read-only file system")
	running()

	a.ok("umount /usr/local/bin")
	laptop.ok(upWithFile, "uploading sheepctl", "agent a is healthy with the new settings")
	a.await("! ls -d /var/lib/shepherd-upload* && ! ls /usr/local/bin/*-rollback")
}
