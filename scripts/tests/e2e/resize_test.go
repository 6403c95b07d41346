package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const sizedPods = `apiVersion: v1
kind: Pod
metadata: {name: sized}
spec:
  terminationGracePeriodSeconds: 1
  resources: {requests: {cpu: 100m}, limits: {memory: 128Mi}}
  volumes:
  - {name: info, downwardAPI: {items: [{path: limit, resourceFieldRef: {containerName: main, resource: limits.memory, divisor: 1Mi}}]}}
  initContainers:
  - {name: side, image: ` + toolsRef + `, args: [cat], stdin: true, restartPolicy: Always, resources: {limits: {memory: 48Mi}},
     resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]}
  containers:
  - {name: main, image: ` + toolsRef + `, args: [cat], stdin: true, volumeMounts: [{name: info, mountPath: /info}]}
---
apiVersion: v1
kind: Pod
metadata: {name: neighbor}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: main, image: ` + toolsRef + `, args: [cat], stdin: true, resources: {requests: {cpu: 100m}, limits: {memory: 64Mi}}}]
`

const fencedSizedPod = `apiVersion: v1
kind: Pod
metadata: {name: fenced, annotations: {shepherd.io/fence-after: 10m}}
spec:
  terminationGracePeriodSeconds: 1
  nodeName: %s
  resources: {requests: {cpu: 10m}, limits: {cpu: 700m}}
  containers: [{name: main, image: ` + toolsRef + `, args: [cat], stdin: true}]
`

// A fenced pod has its CPU limit on another cgroup, which the next agent has to find.
func TestResizeOfAFencedPod(t *testing.T) {
	c := sharedCluster(t)
	w, p := c.workers[0], emptySpace(t, c, "fenced-resize")
	p.apply(t, fmt.Sprintf(fencedSizedPod, w.Name))
	p.run(t, "wait", "--for=condition=Ready", "pod/fenced", "--timeout=300s")
	file := "/sys/fs/cgroup/cpu.max"
	if v1, err := filepath.EvalSymlinks("/sys/fs/cgroup/cpu/cpu.cfs_quota_us"); err == nil {
		file = v1
	}
	p.shows(t, "70000", "exec", "fenced", "--", "/tools", "show", file)
	t.Cleanup(func() { c.restore(t) })
	noError(t, errors.Join(w.Daemon.Kill(), w.Daemon.Start()))
	p.run(t, "patch", "pod", "fenced", "--subresource=resize", "-p", "spec: {resources: {limits: {cpu: 900m}}}")
	p.awaitShows(t, c, "90000", "exec", "fenced", "--", "/tools", "show", file)
	p.awaitShows(t, c, "900m 0", "get", "pod/fenced", "-o=jsonpath={.status.resources.limits.cpu} {.status.containerStatuses[0].restartCount}")
}

func TestResize(t *testing.T) {
	c := newCluster(t, 1, usualConfig)
	p := c.sheepctl(t) // Debian's kubectl has no --subresource
	if out, code := p.try(t, sizedPods, "apply", "-f", "-"); code != 0 {
		t.Fatal(out)
	}
	p.run(t, "wait", "--for=condition=Ready", "pod/sized", "pod/neighbor", "--timeout=300s")
	file := "/sys/fs/cgroup/memory.max"
	if _, err := os.Stat("/sys/fs/cgroup/cgroup.controllers"); err != nil {
		file = "/sys/fs/cgroup/memory/memory.limit_in_bytes"
	}
	resize := func(pod, spec string) {
		p.run(t, "patch", "pod", pod, "--subresource=resize", "-p", "spec: {"+spec+"}")
	}
	sees := func(container string, mib int) {
		c.awaitOutput(t, p, "exec "+container+" -- /tools show "+file, fmt.Sprint(mib<<20))
	}
	// The applied requests and limit, the restarts, and why a resize is pending.
	status := func(want string) {
		c.awaitOutput(t, p, `get pod sized -o jsonpath={.status.resources.requests.cpu},{.status.resources.limits.memory},`+
			`{.status.initContainerStatuses[0].restartCount},{.status.containerStatuses[0].restartCount},{.status.conditions[?(@.type=="PodResizePending")].reason};`, want)
	}
	sees("sized -c main", 128)
	resize("neighbor", "containers: [{name: main, resources: {limits: {memory: 96Mi}}}]")
	sees("neighbor", 96)
	resize("sized", "resources: {limits: {memory: 256Mi}}, initContainers: [{name: side, resources: {limits: {memory: 80Mi}}}]")
	sees("sized -c main", 256)
	sees("sized -c side", 80)
	c.awaitOutput(t, p, "exec sized -c main -- /tools show /info/limit", "256")
	status("100m,256Mi,1,0,;")

	resize("sized", "resources: {requests: {cpu: 9999}, limits: {memory: 100Mi}}")
	status("100m,256Mi,1,0,Infeasible;")
	c.restartWith(t, c.workers, func(*daemons.Host) []string { return nil })
	all := p.run(t, "get", "nodes", "-o", "jsonpath={.items[0].status.allocatable.cpu}")
	resize("sized", "resources: {requests: {cpu: "+all+"}}")
	status("100m,256Mi,1,0,Deferred;")
	sees("sized -c main", 256)
	p.run(t, "delete", "pod", "neighbor")
	status(all + ",100Mi,1,0,;")
	sees("sized -c main", 100)

	_, neighbor, _ := strings.Cut(sizedPods, "---")
	if out, code := p.try(t, neighbor, "apply", "-f", "-"); code != 0 {
		t.Fatal(out)
	}
	c.awaitOutput(t, p, "get pod neighbor -o yaml", "Insufficient cpu")
	resize("sized", "resources: {requests: {cpu: 100m}}")
	sees("neighbor", 64)
	c.awaitOutput(t, p, "events --for=pod/sized", "ResizeCompleted")
}
