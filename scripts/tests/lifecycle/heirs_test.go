package lifecycle

import "testing"

// TestCutOffCopyWaitsForAnHeirWithItsName gives the name of the worker b to the machine x, and then loses x.
// Only the laptop still knows of x.
//
//gate:release data
func TestCutOffCopyWaitsForAnHeirWithItsName(t *testing.T) {
	s := newSite(t, "a", "b", "x", "store")
	laptop, a, b, x, bucket := s.laptop, s.hosts["a"], s.hosts["b"], s.hosts["x"], s.withBucket()
	const (
		restore = "sheepctl cluster restore before.backup --yes "
		file    = "/var/lib/shepherd/local-volumes/pvc-*/file"
	)
	laptop.ok("sheepctl cluster up --servers a --workers b")
	laptop.runWithVolume(b)
	laptop.ok("sheepctl backup passphrase backup.pass; sheepctl backup schedule --volumes --to s3://backups/prod" + bucket.flags())
	laptop.ok("sheepctl backup save --no-encryption before.backup")

	must(t, b.Unplug())
	laptop.ok(`printf '%s\n' 'servers: [a]' 'workers: [x]' 'host-settings: {x: {node-name: b}}' >x.yaml`)
	laptop.ok(restore+"-f x.yaml", "claim default/data is restored on node b")
	x.ok("echo later >>$(ls " + file + ")")
	laptop.ok(restore+"-f x.yaml", "the cluster is restored") // the heir itself raises no doubt

	must(t, x.Unplug())
	must(t, b.Plug())
	a.ok("rm /var/lib/shepherd/volume-handovers.json")
	laptop.fails(restore+"--servers a --workers b", "cannot be seen", "volume accept default/data --copy")
	b.await("! pgrep -f 'web db$'")

	must(t, b.Unplug())
	must(t, x.Plug())
	laptop.ok(restore + "-f x.yaml")
	laptop.ok("sheepctl rollout status statefulset/db --timeout=3m")
	x.ok("cat /proc/$(pgrep -f 'web db$')/root/data/file", "later")
}
