package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// propagationPod has the nested mounts of CSI charts, and a sidecar's mount in an emptyDir.
const propagationPod = `apiVersion: v1
kind: Pod
metadata: {name: mounter}
spec:
  securityContext: {runAsUser: 0}
  terminationGracePeriodSeconds: 1
  volumes:
  - {name: root, hostPath: {path: /}}
  - {name: dev, hostPath: {path: /dev}}
  - {name: sys, hostPath: {path: /sys}}
  - {name: proc, hostPath: {path: /proc}}
  - {name: dir, hostPath: {path: %[2]s}}
  - {name: pods, hostPath: {path: %[2]s/pods/}}
  - {name: scratch, emptyDir: {}}
  containers:
  - name: app
    image: %[1]s
    args: [sleep]
    volumeMounts: [{name: scratch, mountPath: /scratch, mountPropagation: HostToContainer}]
  - name: driver
    image: %[1]s
    args: [sleep]
    terminationMessagePath: /dir/termination-log
    securityContext: {privileged: %[3]t, capabilities: {drop: [ALL]}}
    volumeMounts:
    - {name: root, mountPath: /host, mountPropagation: Bidirectional}
    - {name: proc, mountPath: /host/proc, readOnly: true}
    - {name: dev, mountPath: /dev, mountPropagation: Bidirectional}
    - {name: sys, mountPath: /sys, mountPropagation: Bidirectional}
    - {name: dir, mountPath: /dir/, mountPropagation: Bidirectional}
    - {name: pods, mountPath: /dir/pods, mountPropagation: Bidirectional}
    - {name: scratch, mountPath: /scratch, mountPropagation: Bidirectional}
`

func TestMountPropagation(t *testing.T) {
	c := ownCluster(t, 1)
	p, w := c.sheepctl(t), c.workers[0]
	dir := filepath.Join(w.Dir, "driver")
	for _, sub := range []string{"data", "pods/volume"} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	hostMounts := func() string {
		table, err := os.ReadFile(fmt.Sprintf("/proc/%d/mounts", w.PID()))
		if err != nil {
			t.Fatal(err)
		}
		var points []string
		for line := range strings.Lines(string(table)) {
			// Other tests' mounts come and go in the temporary directory.
			if at := strings.Fields(line)[1]; strings.HasPrefix(at, w.Dir) || !strings.HasPrefix(at, os.TempDir()) {
				points = append(points, at)
			}
		}
		return strings.Join(points, "\n")
	}
	p.wantFailure(t, fmt.Sprintf(propagationPod, toolsRef, dir, false), "apply -f -", "only to privileged containers")
	p.runTools(t) // the agent has made its own mounts then
	idle := hostMounts()
	p.apply(t, fmt.Sprintf(propagationPod, toolsRef, dir, true))
	p.run(t, "wait", "--for=condition=Ready", "pod/mounter", "--timeout=300s")
	for _, args := range []string{"write /dir/data/file precious", "bind /dir/data /dir/pods/volume", "bind /dir/data /scratch"} {
		p.run(t, strings.Fields("exec mounter -c driver -- /tools "+args)...)
	}
	c.awaitOutput(t, p, "exec mounter -c app -- /tools show /scratch/file", "precious")
	running := hostMounts()
	p.run(t, "set", "image", "pod/mounter", "driver=docker.io/"+toolsRef)
	c.awaitOutput(t, p, "get pod mounter -o jsonpath={.status.containerStatuses[1].restartCount}", "1")
	c.awaitOutput(t, p, "exec mounter -c driver -- /tools show /dir/pods/volume/file", "precious")
	if got := hostMounts(); got != running {
		t.Errorf("a restart changed the host's mounts from\n%s\nto\n%s", running, got)
	}
	p.run(t, "delete", "pod", "mounter", "--timeout=300s")
	if got, want := hostMounts(), idle+"\n"+dir+"/pods/volume"; got != want {
		t.Errorf("the host has the mounts\n%s\nwant\n%s", got, want)
	}
	if _, err := os.Stat(dir + "/data/file"); err != nil {
		t.Errorf("the pod's removal deleted through a mount: %v", err)
	}
}
