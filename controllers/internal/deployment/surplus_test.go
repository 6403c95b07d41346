package deployment

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

var emptyDir = corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}

func mount(d *appsv1.Deployment, source corev1.VolumeSource) *appsv1.Deployment {
	d.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: source}}
	d.Spec.Template.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	return d
}

// withDataOnA runs two pods with an emptyDir on node a, beside the empty nodes b and c. The usual
// ranking would delete one of them before any copy.
func withDataOnA(c *plantest.Cluster) *appsv1.Deployment {
	c.ReadyNodes("a")
	d := plantest.Create(c, mount(plantest.Deployment("web", 2), emptyDir))
	work(c)
	c.ReadyNodes("b", "c")
	time.Sleep(time.Minute)
	return d
}

// rebootA lets node a return after its pods got copies. One of its pods is slow to start.
func rebootA(c *plantest.Cluster) (slow *corev1.Pod) {
	c.Judge("a", wire.Lost)
	work(c)
	c.WantPlacement("a:2 b:1 c:1")
	c.Judge("a", wire.Reachable)
	slow = podOn(c, "a")
	c.SetReady(slow.Name, corev1.ConditionFalse)
	time.Sleep(time.Hour)
	return slow
}

func TestSurplusKeepsThePodsWithTheData(t *testing.T) {
	for name, disturb := range map[string]func(*plantest.Cluster, *appsv1.Deployment){
		"a pause": func(c *plantest.Cluster, _ *appsv1.Deployment) {
			c.Judge("a", wire.Lost)
			work(c)
			c.Judge("a", wire.Reachable)
		},
		"a flapping link": func(c *plantest.Cluster, _ *appsv1.Deployment) {
			for _, verdict := range []wire.Verdict{wire.Lost, wire.Reachable, wire.Unreachable, wire.Reachable} {
				c.Judge("a", verdict)
				work(c)
				c.WantPlacement("a:2 b:1 c:1")
			}
		},
		"a reboot": func(c *plantest.Cluster, d *appsv1.Deployment) {
			slow := rebootA(c)
			c.Settle(Plan)
			wantCounts(c, d, 3, 2)
			c.WantEvents("SurplusKept", 1, slow.Name)
		},
		"a reboot and an autoscaler": func(c *plantest.Cluster, d *appsv1.Deployment) {
			rebootA(c)
			for _, n := range []int32{3, 2} {
				plantest.Edit(c, d, plantest.WithReplicas(n))
				c.Settle(Plan)
				wantCounts(c, d, n+1, n)
			}
		},
		"an interrupted drain": func(c *plantest.Cluster, d *appsv1.Deployment) {
			cordon(c, true, "a")
			beginMove(c, podOn(c, "a"), resource.MoveDrain)
			work(c)
			wantCounts(c, d, 3, 3)
			cordon(c, false, "a")
		},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				d := withDataOnA(c)
				originals := c.Pods("")
				disturb(c, d)
				time.Sleep(returnDelay)
				work(c)
				c.WantPlacement("a:2")
				for _, pod := range originals {
					if !c.Exists(pod) {
						t.Errorf("the original %s was deleted", pod.Name)
					}
				}
			})
		})
	}
}

func TestBrokenOriginalBlocksNoRollout(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := withDataOnA(c)
		rebootA(c)
		c.Settle(Plan)
		c.CheckPodBounds(t, 2, 3)
		plantest.Edit(c, d, plantest.WithImage("v2"))
		for range 4 {
			c.Settle(Plan)
			c.RunAll(ofImage("v2"))
		}
		wantCounts(c, d, 2, 2)
		if sizes := c.ReplicaSetSizes(); sizes["v2"] != 2 {
			t.Errorf("the rollout stands at %v", sizes)
		}
	})
}

func TestScaleDownDeletesABrokenPodDespiteItsData(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := withDataOnA(c)
		plantest.Edit(c, d, plantest.WithReplicas(3))
		work(c)
		c.SetReady(podOn(c, "a").Name, corev1.ConditionFalse)
		plantest.Edit(c, d, plantest.WithReplicas(2))
		c.Settle(Plan)
		wantCounts(c, d, 2, 2)
	})
}
