//go:build soak

package lifecycle

import "testing"

// TestRestoreListsWhatIsMissing has a backup without volumes. One new machine has the old one's name.
//
//gate:release data
func TestRestoreListsWhatIsMissing(t *testing.T) {
	s := newSite(t, "a", "b", "x")
	laptop, a, b, x := s.laptop, s.hosts["a"], s.hosts["b"], s.hosts["x"]
	const apiAddress = "10.99.0.60"
	laptop.ok("sheepctl cluster up --servers a --workers a,b --set api-address=" + apiAddress)
	need(t, "demo.tar")
	laptop.ok("sheepctl image import --nodes a /builds/demo.tar") // no pod uses it
	laptop.runWithVolume(b)
	laptop.await("sheepctl get node a -o yaml | grep demo/web:1")
	laptop.ok("sheepctl backup save plain --no-encryption; rm -r .kube")
	must(t, a.Unplug())
	b.ok("systemctl disable --now shepherd-agent; shepherd cleanup; rm -r /var/lib/shepherd/agent /etc/shepherd; mv /var/lib/shepherd/local-volumes saved")

	const restore = "sheepctl cluster restore plain x,b --timeout 3m"
	laptop.fails(restore, "x: takes the place of a", "removed as lost: a", "in no backup: demo/web:1", "have no backup", "claim default/data", "--yes", "No machine was changed")
	laptop.fails(restore+" --yes", "this is missing", "image demo/web:1 is on no node", "claim default/data has no backup", "statefulset default/db has 0 of 1", "run the same command again")
	x.ok("grep api-address /etc/shepherd/server.yaml", apiAddress)
	laptop.await("sheepctl get events | grep 'the data is not on this node'")
	b.fails("ls /var/lib/shepherd/local-volumes/pvc-*")

	b.ok("mkdir -p /var/lib/shepherd/local-volumes; mv saved/pvc-* /var/lib/shepherd/local-volumes")
	const accept = "sheepctl volume accept default/data"
	laptop.await("sheepctl get events | grep 'is a copy that may lack files'")
	laptop.fails(accept, "is a copy that may lack files", "--yes")
	laptop.ok(accept + " --yes")
	laptop.ok("sheepctl image import --nodes x /builds/demo.tar")
	laptop.ok(restore+" --confirm", "continuing the restore", "the restore is confirmed", "claim default/data has its directory on node b", "statefulset default/db has 1 of 1", "responds at its api-address", "1 server(s) and 2 node(s)")
	b.ok("cat /var/lib/shepherd/local-volumes/pvc-*/file", "precious")
}

// TestReplaceAMachineByItself wants the machine to keep its role and its volume.
//
//gate:release data
func TestReplaceAMachineByItself(t *testing.T) {
	s := newSite(t, "a", "x")
	laptop, x := s.laptop, s.hosts["x"]
	laptop.ok("sheepctl cluster up --servers a --workers x --set max-pods=50; sheepctl label node x rack=7")
	laptop.runWithVolume(x)
	const check = "sheepctl wait pod/db-0 --for=condition=Ready --timeout=3m; sheepctl get nodes -l rack=7 -o jsonpath='{.items[*].status.capacity.pods}'"
	laptop.ok("sheepctl cluster replace x x --yes; "+check, "statefulset default/db has 1 of 1", "50")
	x.ok("cat /var/lib/shepherd/local-volumes/pvc-*/file", "precious")
}

//gate:release data
func TestRestoreWithAnEarlierRelease(t *testing.T) {
	s := newSite(t, "a", "b")
	need(t, "candidate")
	laptop := s.laptop
	const machines = " --servers a --workers a,b --yes"
	laptop.ok("sheepctl cluster up" + machines)
	survivor := laptop.runPod("web", s.hosts["b"])
	laptop.ok("sheepctl access grant gone; sheepctl backup save plain --no-encryption; sheepctl access revoke gone")
	laptop.ok("sheepctl cluster restore plain --from /builds/candidate"+machines, "b goes back from", "the end of the access grant gone")
	laptop.await("[ $(sheepctl get nodes -o wide | grep -c shepherd://9.0.0-rc.1) = 2 ]")
	survivor()
}
