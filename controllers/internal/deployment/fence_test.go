package deployment

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodelifecycle"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func fencedDeployment(replicas int32) *appsv1.Deployment {
	d := plantest.Deployment("db", replicas)
	d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
	d.Spec.Template.Annotations = map[string]string{wire.AnnotationFence: "6s"}
	return d
}

func wantPods(c *plantest.Cluster, all, active int) {
	c.T.Helper()
	if got, gotActive := len(c.Pods("default")), len(c.ActivePods("default")); got != all || gotActive != active {
		c.T.Fatalf("%d pods, of which %d are active; want %d and %d", got, gotActive, all, active)
	}
}

func TestFencedPodGetsNoReplacementWhileItMayRun(t *testing.T) {
	for name, end := range map[string]func(*plantest.Cluster, *corev1.Pod){
		"its agent removes it": func(c *plantest.Cluster, pod *corev1.Pod) { c.MustApply((&plan.Change{}).Remove(pod)) },
		"it has ended":         func(c *plantest.Cluster, pod *corev1.Pod) { c.EndPod(pod, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(_ *testing.T, c *plantest.Cluster) {
				spreadOut(c, fencedDeployment(3))
				pod := podOn(c, "a")
				plantest.Remove(c, pod, "example.com/hold")
				c.MustApply((&plan.Change{}).Remove(podOn(c, "b"))) // this one is gone, and does not wait for the other
				c.Settle(Plan)
				wantPods(c, 3, 2)
				c.WantEvents("WaitingForFencedPod", 1, "example.com/hold")
				end(c, plantest.Read(c, pod))
				c.Settle(Plan)
				if got := len(c.ActivePods("default")); got != 3 {
					c.T.Errorf("%d active pods, want 3", got)
				}
			})
		})
	}
}

// A paused Deployment scales its newest ReplicaSet without regard to the strategy.
func TestFencedPodOfAnOldRevisionIsAwaited(t *testing.T) {
	plantest.Bubble(t, func(_ *testing.T, c *plantest.Cluster) {
		d := spreadOut(c, fencedDeployment(1))
		setImage := func(image string, paused bool) {
			plantest.Edit(c, d, func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image, d.Spec.Paused = image, paused })
		}
		first := d.Spec.Template.Spec.Containers[0].Image
		setImage("second", false)
		work(c)
		old := c.ActivePods("default")[0]
		setImage(first, false)
		c.Settle(Plan)
		setImage(first, true)
		c.Settle(Plan)
		wantPods(c, 1, 0)
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, old)))
		c.Settle(Plan)
		wantPods(c, 1, 1)
	})
}

func TestFencedDeploymentLeavesALostNode(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		spreadOut(c, fencedDeployment(1))
		pod := c.ActivePods("default")[0]
		for _, node := range []string{"a", "b", "c"} {
			c.Heartbeat(node)
		}
		c.Judge(pod.Spec.NodeName, wire.Lost)
		time.Sleep(12 * time.Second)
		c.Settle(nodelifecycle.Plan)
		work(c)
		wantPods(c, 1, 1)
		if !c.Exists(pod) {
			t.Fatal("replaced while it may still run")
		}
		time.Sleep(100 * time.Millisecond)
		c.Settle(nodelifecycle.Plan)
		work(c)
		wantPods(c, 1, 1)
		if next := c.ActivePods("default")[0]; next.Spec.NodeName == pod.Spec.NodeName || next.Spec.NodeName == "" {
			t.Errorf("the pod is on %q, and was on %q", next.Spec.NodeName, pod.Spec.NodeName)
		}
	})
}
