package e2e

import (
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// nodeFault keeps a worker from starting pods. Its scripts run in the worker's directory.
type nodeFault struct{ name, cause, inject, repair string }

var nodeFaults = []nodeFault{
	{"full disk", "out of space", "! cat /dev/zero >data/filler", "rm data/filler"},
	{"broken network", "the network of a test pod failed", "mount -t tmpfs -o ro none run/netns", "umount run/netns"},
	{"no inodes", "out of inodes", "mkdir data/filler; ! seq -f data/filler/%g 2000 | xargs touch 2>/dev/null", "rm -r data/filler"},
	{"read-only disk", "read-only file system",
		"mount --bind data/containers data/containers; mount -o remount,bind,ro data/containers", "umount data/containers"},
	{"broken runtime", "a test pod failed", "mount -t tmpfs -o ro none run/pods", "umount run/pods"},
}

// badPod fails to start on every node.
const badPod = `apiVersion: v1
kind: Pod
metadata: {name: bad}
spec:
  nodeName: w2
  containers: [{name: bad, image: ` + webRef + `, command: [/missing]}]
`

func onWorker(t *testing.T, w *daemons.Host, script string) {
	t.Helper()
	noError(t, w.Run(exec.Command("sh", "-ec", `cd "$0"; `+script, w.Dir)))
}

// TestNodeThatCannotStartPods breaks w1, which has a small disk, just before a Deployment grows. All along, w2
// has a pod that cannot start, and must stay in service.
//
//gate:release outages
func TestNodeThatCannotStartPods(t *testing.T) {
	c := ownCluster(t, 2)
	w, p := c.workers[0], c.sheepctl(t)
	noError(t, w.Daemon.Kill())
	onWorker(t, w, "cp -a data copy; mount -t tmpfs -o size=128m,nr_inodes=2000 none data; cp -a copy/. data")
	noError(t, w.Daemon.Start())
	p.apply(t, badPod+"---\n"+manifest("web", 0))
	condition := func(ctx context.Context, name, cause string) error {
		node, err := c.client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		has := slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == "CannotStartPods" && strings.Contains(c.Message, cause)
		})
		if want := cause != ""; has != want || (len(node.Spec.Taints) > 0) != want || !nodeReady(node) {
			return fmt.Errorf("node %s has taints %v and conditions %+v", name, node.Spec.Taints, node.Status.Conditions)
		}
		return nil
	}
	scale := func(t *testing.T, replicas int, onW1 func(int) bool) {
		t.Helper()
		p.run(t, "scale", "deployment/web", fmt.Sprint("--replicas=", replicas))
		c.await(t, 40*time.Second, fmt.Sprint(replicas, " ready replicas"), func(ctx context.Context) error {
			if err := condition(ctx, "w2", ""); err != nil && ctx.Err() == nil {
				t.Fatal(err)
			}
			pods, err := c.client.CoreV1().Pods("default").List(ctx, metav1.ListOptions{LabelSelector: "app=web"})
			if err != nil {
				return err
			}
			ready := map[string]int{}
			for _, pod := range pods.Items {
				if s := pod.Status.ContainerStatuses; len(s) > 0 && s[0].Ready {
					ready[pod.Spec.NodeName]++
				}
			}
			if ready["w1"]+ready["w2"] != replicas || !onW1(ready["w1"]) {
				return fmt.Errorf("ready pods: %v", ready)
			}
			return nil
		})
	}
	for _, f := range nodeFaults {
		t.Run(f.name, func(t *testing.T) {
			scale(t, 2, func(n int) bool { return n == 1 })
			onWorker(t, w, f.inject)
			began := time.Now()
			scale(t, 6, func(n int) bool { return n > 0 })
			c.await(t, 30*time.Second, "the condition", func(ctx context.Context) error { return condition(ctx, "w1", f.cause) })
			t.Logf("6 of 6 replicas and the condition after %v", time.Since(began))
			onWorker(t, w, f.repair)
			began = time.Now()
			c.await(t, 20*time.Second, "the recovery", func(ctx context.Context) error { return condition(ctx, "w1", "") })
			t.Logf("in service after %v", time.Since(began))
			scale(t, 8, func(n int) bool { return n > 1 })
			scale(t, 0, func(int) bool { return true })
			p.run(t, "wait", "--for=delete", "pod", "-l", "app=web", "--timeout=300s")
		})
	}
}
