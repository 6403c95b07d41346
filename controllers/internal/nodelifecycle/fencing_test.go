package nodelifecycle

import (
	"context"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
	"github.com/shepherd-project/shepherd/controllers/internal/statefulset"
)

// fencedSet is a StatefulSet whose pods end by themselves after that long without contact.
func fencedSet(after string) *appsv1.StatefulSet {
	set := plantest.StatefulSet("db", 1)
	set.Spec.Template.Annotations = map[string]string{resource.AnnotationFence: after}
	return set
}

// onFencedNode runs a fenced pod, db-0, on w1, beside a healthy w2.
func onFencedNode(t *testing.T, after string, test func(t *testing.T, c *plantest.Cluster, pod *corev1.Pod)) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		for _, node := range c.ReadyNodes("w1", "w2") {
			plantest.Edit(c, node, func(n *corev1.Node) { n.Status.DeclaredFeatures = []string{resource.FeatureFence} })
			plantest.Edit(c, node, plantest.WithAgent)
		}
		c.Settle(Plan)
		plantest.Create(c, fencedSet(after))
		c.Settle(statefulset.Plan)
		pod := plantest.Edit(c, plantest.Pod("db-0", nil), func(p *corev1.Pod) { p.Spec.NodeName = "w1" })
		c.RunPod(pod)
		c.Heartbeat("w1")
		test(t, c, plantest.Read(c, pod))
	})
}

// passTime lets time go by with w2 alive alone.
func passTime(c *plantest.Cluster, d time.Duration) {
	time.Sleep(d)
	c.Heartbeat("w2")
	c.Settle(Plan)
	c.Settle(statefulset.Plan)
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
			onFencedNode(t, after, func(t *testing.T, c *plantest.Cluster, pod *corev1.Pod) {
				passTime(c, 40*time.Second)
				passTime(c, replaced-40*time.Second-time.Millisecond)
				if got := plantest.Read(c, pod); got.UID != pod.UID {
					t.Fatal("replaced while it may still run")
				}
				passTime(c, time.Second) // taints have whole seconds
				if got := plantest.Read(c, pod); got.UID == pod.UID || got.Spec.NodeName != "" || got.DeletionTimestamp != nil {
					t.Errorf("not replaced: %+v", got.ObjectMeta)
				}
				c.WantEvents("Fenced", 1, "terminated on node w1")
			})
		})
	}
}

// TestFencedPodOfANodeThatReturns: its node decides, whatever was planned before.
func TestFencedPodOfANodeThatReturns(t *testing.T) {
	onFencedNode(t, "120s", func(t *testing.T, c *plantest.Cluster, pod *corev1.Pod) {
		passTime(c, 40*time.Second)
		passTime(c, 61*time.Second)
		if plantest.Read(c, pod).DeletionTimestamp == nil {
			t.Fatal("not asked to stop")
		}
		c.Heartbeat("w1")
		for range 4 {
			passTime(c, 30*time.Second)
		}
		if got := plantest.Read(c, pod); got.UID != pod.UID {
			t.Error("replaced within 120 s after a heartbeat")
		}
	})
}

// TestFencedPodOfADeletedNode has to end, too: an administrator who deletes a Node may be wrong.
func TestFencedPodOfADeletedNode(t *testing.T) {
	onFencedNode(t, "30s", func(t *testing.T, c *plantest.Cluster, pod *corev1.Pod) {
		plantest.Remove(c, plantest.Node("w1"))
		passTime(c, 38*time.Second)
		if got := plantest.Read(c, pod); got.UID != pod.UID {
			t.Fatal("replaced while it may still run")
		}
		passTime(c, time.Second)
		if got := plantest.Read(c, pod); got.UID == pod.UID {
			t.Error("not replaced")
		}
	})
}

// TestAgesAreNewerThanTheMark: a node comes back, starts the pod again, and somebody deletes
// the pod, all after the servers were asked for the node's age. That age says nothing of it.
func TestAgesAreNewerThanTheMark(t *testing.T) {
	onFencedNode(t, "30s", func(t *testing.T, c *plantest.Cluster, pod *corev1.Pod) {
		passTime(c, 99*time.Second)
		gather := func(ctx context.Context, w *plan.World) {
			c.GatherAges(ctx, w)
			plantest.Edit(c, pod, func(p *corev1.Pod) { resource.SetDeleted(p, time.Now(), 30) })
		}
		r := runner.New(c.Env(), plan.Controller{Name: "node", Plan: Plan, Gather: gather})
		if _, err := r.Reconcile(t.Context()); err != nil {
			t.Fatal(err)
		}
		if !c.Exists(pod) {
			t.Error("removed by an age from before its deletion")
		}
	})
}

// TestFencedPodsNeedAgentsThatKnowThem: others would run them without a fence.
func TestFencedPodsNeedAgentsThatKnowThem(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		node := c.ReadyNodes("w1")[0]
		pod := plantest.Pod("db", nil)
		pod.ObjectMeta = metav1.ObjectMeta{Namespace: "default", Name: "db", Annotations: map[string]string{resource.AnnotationFence: "30s"}}
		plantest.Create(c, pod)
		other := plantest.Create(c, plantest.Pod("other", nil))
		c.SettleNew(scheduling.NewPlanner)
		if got := plantest.Read(c, other); got.Spec.NodeName != "w1" {
			t.Errorf("a pod without a fence is on %q", got.Spec.NodeName)
		}
		const why = "0/1 nodes are available: 1 node(s) had no Shepherd agent, which fencing needs."
		if got := plantest.Read(c, pod); got.Spec.NodeName != "" || podutil.Condition(got, corev1.PodScheduled).Message != why {
			t.Errorf("on %q: %+v", got.Spec.NodeName, got.Status.Conditions)
		}
		plantest.Edit(c, node, plantest.WithAgent)
		c.SettleNew(scheduling.NewPlanner)
		if got := plantest.Read(c, pod); got.Spec.NodeName != "w1" {
			t.Errorf("with Shepherd's agent it is on %q", got.Spec.NodeName)
		}
	})
}
