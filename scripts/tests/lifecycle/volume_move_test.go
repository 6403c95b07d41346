package lifecycle

import "testing"

// TestClaimChangesMachines moves a claim by hand, then with a replacement whose old agent runs, and last with one
// whose old agent is stopped.
//
//gate:release data
func TestClaimChangesMachines(t *testing.T) {
	s := newSite(t, "a", "b", "c", "d", "e")
	laptop, b, c, d := s.laptop, s.hosts["b"], s.hosts["c"], s.hosts["d"]
	const (
		volume = "/var/lib/shepherd/local-volumes/pvc-*"
		ready  = "sheepctl rollout status statefulset/db --timeout=3m"
	)
	laptop.ok(`printf 'servers: [a]\nworkers: [b, c]\n' >cluster.yaml; sheepctl cluster up -f cluster.yaml`)
	laptop.ok("rm cluster.yaml")
	laptop.runWithVolume(b)
	laptop.ok("sheepctl image import --all-nodes /builds/web.tar")
	laptop.fails("sheepctl volume move data c", "claim default/data stays on node b", "node affinity/selector")
	laptop.ok(`sheepctl patch statefulset db -p '{"spec":{"template":{"spec":{"nodeSelector":null}}}}'; ` + ready)
	laptop.ok("sheepctl drain b --dry-run=client", "sheepctl volume move default/data NODE")
	laptop.ok("sheepctl cluster remove b --dry-run", "sheepctl volume move default/data NODE")

	s.follow("how-to/move-a-volume.md")
	c.ok("cat "+volume+"/file", "precious")
	b.fails("ls -A /var/lib/shepherd/local-volumes | grep pvc-")

	laptop.ok("sheepctl cluster replace c d --yes", "was copied there while they run", "data has moved to node d")
	for _, h := range []*host{c, d} {
		h.ok("cat "+volume+"/file", "precious")
	}
	if left := laptop.ok("sheepctl get pv -o jsonpath='{.items[*].status.phase}'"); left != "Bound" {
		t.Errorf("the volumes are %s", left)
	}

	// The agent cannot report that the volume's disk is gone.
	d.ok("systemctl stop shepherd-agent; mount -t tmpfs none " + volume)
	laptop.fails("sheepctl cluster replace d e --yes", "data would move without its last writes", "is empty")
	d.ok("umount " + volume)
	laptop.ok("sheepctl cluster replace d e --yes", "comparing the copy", "claim default/data has moved to node e")
	s.hosts["e"].ok("cat "+volume+"/file", "precious")
	laptop.ok(ready)
}
