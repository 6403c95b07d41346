package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// TestShortOutageCostsNothing switches a worker off until its pods have got their early replacements,
// with default settings. Afterwards the cluster has the same pods as before, and their data.
// The pod with the hostPath then keeps its data through a rollout and a drain.
//
//gate:ci a copy on an empty hostPath replaced the original
func TestShortOutageCostsNothing(t *testing.T) {
	c := newCluster(t, 3, usualConfig)
	p, victim := c.sheepctl(t), c.workers[0]
	podSpec := func(container, rest string) string {
		return fmt.Sprintf("{terminationGracePeriodSeconds: 1, containers: [{name: tools, image: %s, args: [sleep], %s}], %s}", toolsRef, container, rest)
	}
	deploy := func(name string, replicas int, strategy, spec string) {
		p.apply(t, fmt.Sprintf("apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: %s}\n"+
			"spec: {replicas: %d, strategy: {%s}, selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, spec: %[4]s}}",
			name, replicas, strategy, spec))
		c.awaitPlacement(t, name, fmt.Sprint("w1:", replicas))
	}
	const (
		mount = "securityContext: {runAsUser: 0}, volumeMounts: [{name: data, mountPath: /data}]" // root owns a new hostPath
		port  = "ports: [{containerPort: 80, hostPort: 8099}]"                                    // a node is full with one such pod
	)
	p.run(t, "cordon", "w2", "w3")
	p.run(t, "create", "priorityclass", "high", "--value=1000")
	deploy("hostpath", 1, "", podSpec(mount, "volumes: [{name: data, hostPath: {type: DirectoryOrCreate, path: "+filepath.Join(victim.Dir, "wiki")+"}}]"))
	deploy("emptydir", 1, "", podSpec(mount, "volumes: [{name: data, emptyDir: {}}]"))
	deploy("unused", 1, "", podSpec(mount, "volumes: [{name: data, emptyDir: {}}]"))
	deploy("pair", 2, "", podSpec(mount, "volumes: [{name: data, emptyDir: {}}]"))
	deploy("singleton", 1, "rollingUpdate: {maxSurge: 0, maxUnavailable: 1}", podSpec("", ""))
	deploy("important", 1, "", podSpec(port, "priorityClassName: high"))
	p.run(t, "uncordon", "w2")
	p.apply(t, "apiVersion: batch/v1\nkind: Job\nmetadata: {name: batch}\nspec: {template: {spec: "+podSpec(port, "restartPolicy: Never")+"}}")
	c.awaitOutput(t, p, "get job batch -o jsonpath={.status.ready}", "1")
	wantFiles := func(action string) {
		t.Helper()
		for _, name := range []string{"hostpath", "emptydir"} {
			if got := p.run(t, "exec", "deployment/"+name, "--", "/tools", "look", action+" /data/file"); got != "600 new\n" {
				t.Fatalf("the file of %s is %q", name, got)
			}
		}
	}
	wantFiles("make 600")
	for app, hasData := range map[string]string{"emptydir": "True", "unused": "False"} {
		c.awaitOutput(t, p, "get pods -l app="+app+` -o jsonpath={.items[*].status.conditions[?(@.type=="data.shepherd.io/data")].status}`, hasData)
	}
	before := p.run(t, "get", "pods", "-o", "name")

	noError(t, victim.PowerOff())
	c.awaitPlacement(t, "pair", "w1:2 w2:2")
	c.await(t, time.Minute, "a copy of the only replica without files", func(context.Context) error {
		if nodes := p.run(t, "get", "pods", "-l", "app=unused", "-o", "jsonpath={.items[*].spec.nodeName}"); !strings.Contains(nodes, "w2") {
			return fmt.Errorf("its pods are on %q", nodes)
		}
		return nil
	})
	for _, event := range []string{"It preempts no pod", "it is the only replica", "stays on its node", "allows no surge"} {
		c.awaitOutput(t, p, "events", event)
	}
	if nodes := p.run(t, "get", "pods", "-l", "app=emptydir", "-o", "jsonpath={.items[*].spec.nodeName}"); nodes != "w1" {
		t.Errorf("the only replica with an emptyDir has pods on %q", nodes)
	}
	noError(t, powerOn(victim))
	c.awaitPlacement(t, "pair", "w1:2")
	for _, name := range []string{"emptydir", "unused", "hostpath", "singleton", "important"} {
		c.awaitPlacement(t, name, "w1:1")
	}

	if after := p.run(t, "get", "pods", "-o", "name"); after != before {
		t.Errorf("the pods are\n%s\nand were\n%s", after, before)
	}
	wantFiles("file")

	// The idle w2 would get the next pod with the hostPath, if its data did not count.
	p.run(t, "rollout", "restart", "deployment/hostpath")
	p.run(t, "rollout", "status", "deployment/hostpath", "--timeout=300s")
	c.awaitPlacement(t, "hostpath", "w1:1")
	if out := p.run(t, "drain", "w1", "--pod-selector=app=hostpath"); !strings.Contains(out, "will wait until node w1 is uncordoned") {
		t.Errorf("the drain says %q", out)
	}
	c.awaitOutput(t, p, "events", "The pod waits for node w1, which has its data")
	p.run(t, "uncordon", "w1")
	c.awaitPlacement(t, "hostpath", "w1:1")
	wantFiles("file")
}
