package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

const memoryFiller = `apiVersion: v1
kind: Pod
metadata: {name: filler}
spec:
  volumes: [{name: files, emptyDir: {medium: Memory, sizeLimit: 275Mi}}]
  containers: [{name: main, image: ` + toolsRef + `, args: [hog, disk, /files/f], volumeMounts: [{name: files, mountPath: /files}]}]
`

// The worker is a cgroup of 500 MiB, in which another program holds 200.
//
//gate:ci one pod's emptyDir got another pod killed
func TestEvictionByTheMemoryOfTheHost(t *testing.T) {
	c := ownCluster(t, 1)
	w, p := c.workers[0], c.sheepctl(t)
	group, limit := filepath.Join("/sys/fs/cgroup/memory", c.name), "memory.limit_in_bytes"
	if _, err := os.Stat(group); err != nil {
		group, limit = filepath.Join("/sys/fs/cgroup", c.name), "memory.max"
	}
	noError(t, os.WriteFile(filepath.Join(group, limit), []byte("500M"), 0))
	noError(t, w.Run(exec.Command("sh", "-ec", `mkdir "$0" "$1"; echo 0 >"$0/cgroup.procs"; mount -t tmpfs none "$1"; head -c 200M /dev/zero >"$1/f"`,
		filepath.Join(group, "other"), filepath.Join(w.Dir, "other"))))
	p.run(t, "run", "innocent", "--image="+webRef)
	p.run(t, "wait", "pod/innocent", "--for=condition=Ready", "--timeout=300s")

	p.apply(t, memoryFiller)
	c.awaitOutput(t, p, "get pod filler -o jsonpath={.status.reason}:{.status.message}", "Evicted:the node's memory is nearly full")
	p.run(t, "wait", "node/w1", "--for=condition=MemoryPressure", "--timeout=300s")
	c.awaitOutput(t, p, "get pod innocent -o jsonpath={.status.phase}:{.status.containerStatuses[0].restartCount}", "Running:0")
}
