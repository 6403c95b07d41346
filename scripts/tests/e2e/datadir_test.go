package e2e

import "testing"

// TestCoveredDataDirectory hides a worker's data behind an empty mount. No pod may restart or get an empty volume.
func TestCoveredDataDirectory(t *testing.T) {
	c := ownCluster(t, 1)
	w, p := c.workers[0], space(t, c, "covered", dataClaim+claimPod("first"))
	p.run(t, "exec", "first", "--", "/tools", "write", "/data/file", "kept")
	before := c.pod(t, "covered", "first").Status.ContainerStatuses[0].ContainerID

	onWorker(t, w, "mount -t tmpfs none data")
	p.run(t, "wait", "--for=condition=DataDirectoryMissing", "node/"+w.Name, "--timeout=60s")
	p.apply(t, claimPod("second"))
	onWorker(t, w, `test -z "$(ls -A data)"; umount data`)

	p.run(t, "wait", "--for=condition=Ready", "pod/first", "pod/second", "--timeout=60s")
	for _, pod := range []string{"first", "second"} {
		if got := p.run(t, "exec", pod, "--", "/tools", "show", "/data/file"); got != "kept" {
			t.Errorf("pod %s reads %q, want kept", pod, got)
		}
	}
	if got := c.pod(t, "covered", "first").Status.ContainerStatuses[0].ContainerID; got != before {
		t.Errorf("the first pod's container is %s, want %s", got, before)
	}
}
