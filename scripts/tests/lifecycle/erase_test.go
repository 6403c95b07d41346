package lifecycle

import "testing"

// hasCredentials succeeds on a machine with a private key, a kubeconfig, a token or the passphrase of the backups.
const hasCredentials = `grep -rlE 'PRIVATE KEY|client-key-data' /var/lib/shepherd /etc/shepherd ||
	find /var/lib/shepherd /etc/shepherd | grep -E 'token|passphrase|data.keys'`

//gate:release data
func TestRemovalErasesCredentials(t *testing.T) {
	s := newSite(t, "a", "b", "c", "d")
	laptop, b, c := s.laptop, s.hosts["b"], s.hosts["c"]
	laptop.ok("sheepctl cluster up a,b,c")
	volume := laptop.runWithVolume(c)
	b.ok(hasCredentials)
	laptop.ok("sheepctl cluster replace b d --yes", "b: the cluster's credentials are erased", "d has replaced b")
	b.fails(hasCredentials)

	const remove = "sheepctl cluster remove c --machine"
	laptop.ok("sheepctl backup schedule --interval 0")
	laptop.ok(remove+" --yes", "c still has the cluster's CA key", "no backup schedule", "`"+remove+"`", "c is removed")
	c.ok(hasCredentials)
	laptop.ok("sheepctl backup schedule --interval 6h")
	laptop.ok(remove, "c: the cluster's credentials are erased")
	c.fails(hasCredentials)
	volume()
}
