package controllers

import (
	"context"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

// fencedSet is a StatefulSet whose pods end by themselves after that long without contact.
func fencedSet(after string) *appsv1.StatefulSet {
	set := testStatefulSet("db", 1)
	set.Spec.Template.Annotations = map[string]string{resource.AnnotationFence: after}
	return set
}

// onFencedNode runs a fenced pod, db-0, on w1, beside a healthy w2.
func onFencedNode(t *testing.T, after string, test func(t *testing.T, c *testCluster, pod *corev1.Pod)) {
	bubble(t, func(t *testing.T, c *testCluster) {
		for _, node := range c.healthy("w1", "w2") {
			edit(c, node, func(n *corev1.Node) { n.Status.DeclaredFeatures = []string{resource.FeatureFence} })
		}
		c.settle(planNodes)
		create(c, fencedSet(after))
		c.settle(planStatefulSets)
		pod := edit(c, testPod("db-0", nil), func(p *corev1.Pod) { p.Spec.NodeName = "w1" })
		c.run(pod)
		c.hear("w1")
		test(t, c, read(c, pod))
	})
}

// pass lets time go by with w2 alive alone.
func (c *testCluster) pass(d time.Duration) {
	time.Sleep(d)
	c.hear("w2")
	c.settle(planNodes)
	c.settle(planStatefulSets)
}

// TestFencedPodIsReplacedOnceItHasEnded: not before its lease, the time to end it and a tenth
// are over, and not before other pods either.
func TestFencedPodIsReplacedOnceItHasEnded(t *testing.T) {
	for after, replaced := range map[string]time.Duration{
		"30s":  100 * time.Second, // like all others
		"120s": 137500 * time.Millisecond,
		"10m":  11*time.Minute + 5500*time.Millisecond,
	} {
		t.Run(after, func(t *testing.T) {
			onFencedNode(t, after, func(t *testing.T, c *testCluster, pod *corev1.Pod) {
				c.pass(40 * time.Second)
				c.pass(replaced - 40*time.Second - time.Millisecond)
				if got := read(c, pod); got.UID != pod.UID {
					t.Fatal("replaced while it may still run")
				}
				c.pass(time.Second) // taints have whole seconds
				if got := read(c, pod); got.UID == pod.UID || got.Spec.NodeName != "" || got.DeletionTimestamp != nil {
					t.Errorf("not replaced: %+v", got.ObjectMeta)
				}
				c.tells("Fenced", 1, "terminated on node w1")
			})
		})
	}
}

// TestFencedPodOfANodeThatReturns: its node decides, whatever was planned before.
func TestFencedPodOfANodeThatReturns(t *testing.T) {
	onFencedNode(t, "120s", func(t *testing.T, c *testCluster, pod *corev1.Pod) {
		c.pass(40 * time.Second)
		c.pass(61 * time.Second)
		if read(c, pod).DeletionTimestamp == nil {
			t.Fatal("not asked to stop")
		}
		c.hear("w1")
		for range 4 {
			c.pass(30 * time.Second)
		}
		if got := read(c, pod); got.UID != pod.UID {
			t.Error("replaced within 120 s after the node was heard of")
		}
	})
}

// TestFencedPodOfADeletedNode has to end, too: an administrator who deletes a Node may be wrong.
func TestFencedPodOfADeletedNode(t *testing.T) {
	onFencedNode(t, "30s", func(t *testing.T, c *testCluster, pod *corev1.Pod) {
		remove(c, testNode("w1"))
		c.pass(38 * time.Second)
		if got := read(c, pod); got.UID != pod.UID {
			t.Fatal("replaced while it may still run")
		}
		c.pass(time.Second)
		if got := read(c, pod); got.UID == pod.UID {
			t.Error("not replaced")
		}
	})
}

// TestAgesAreNewerThanTheMark: a node comes back, starts the pod again, and somebody deletes
// the pod, all after the servers were asked for the node's age. That age says nothing of it.
func TestAgesAreNewerThanTheMark(t *testing.T) {
	onFencedNode(t, "30s", func(t *testing.T, c *testCluster, pod *corev1.Pod) {
		c.pass(99 * time.Second)
		gather := func(ctx context.Context, w *world) {
			c.gatherAges(ctx, w)
			edit(c, pod, func(p *corev1.Pod) { resource.SetDeleted(p, time.Now(), 30) })
		}
		r := newRunner(c.env(), controller{name: "node", plan: planNodes, gather: gather})
		if _, err := r.reconcile(t.Context()); err != nil {
			t.Fatal(err)
		}
		if !c.exists(pod) {
			t.Error("removed by an age from before its deletion")
		}
	})
}

// TestFencedPodsNeedAgentsThatKnowThem: others would run them without a fence.
func TestFencedPodsNeedAgentsThatKnowThem(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		node := c.healthy("w1")[0]
		pod := testPod("db", nil)
		pod.ObjectMeta = metav1.ObjectMeta{Namespace: "default", Name: "db", Annotations: map[string]string{resource.AnnotationFence: "30s"}}
		create(c, pod)
		other := create(c, testPod("other", nil))
		c.settleNew(newSchedulingPlanner)
		if got := read(c, other); got.Spec.NodeName != "w1" {
			t.Errorf("a pod without a fence is on %q", got.Spec.NodeName)
		}
		const why = "0/1 nodes are available: 1 node(s) had an older agent that does not support fencing."
		if got := read(c, pod); got.Spec.NodeName != "" || podCondition(got, corev1.PodScheduled).Message != why {
			t.Errorf("on %q: %+v", got.Spec.NodeName, got.Status.Conditions)
		}
		edit(c, node, func(n *corev1.Node) { n.Status.DeclaredFeatures = []string{resource.FeatureFence} })
		c.settleNew(newSchedulingPlanner)
		if got := read(c, pod); got.Spec.NodeName != "w1" {
			t.Errorf("after the agent's upgrade it is on %q", got.Spec.NodeName)
		}
	})
}
