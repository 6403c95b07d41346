package deployment

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

func cordon(c *plantest.Cluster, on bool, nodes ...string) {
	for _, name := range nodes {
		plantest.Edit(c, plantest.Node(name), func(n *corev1.Node) { n.Spec.Unschedulable = on })
	}
}

// markedOnA runs a Deployment on node a beside an empty node b, and begins the move of one pod.
func markedOnA(c *plantest.Cluster, replicas int32, reason resource.MoveReason) (*appsv1.Deployment, *corev1.Pod) {
	c.ReadyNodes("a")
	d := plantest.Create(c, plantest.Deployment("web", replicas))
	work(c)
	c.ReadyNodes("b")
	cordon(c, reason == resource.MoveDrain, "a")
	pod := podOn(c, "a")
	beginMove(c, pod, reason)
	return d, pod
}

func beginMove(c *plantest.Cluster, pod *corev1.Pod, reason resource.MoveReason) {
	c.MustApply((&plan.Change{}).Update(pod, resource.WithMove(pod, resource.Move{Reason: reason, Time: metav1.Now()})))
}

func TestDrainedPodGetsAReplacementAndStaysUntilItIsEvicted(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d, pod := markedOnA(c, 1, resource.MoveDrain)
		c.CheckPodBounds(t, 1, 2)
		c.Settle(Plan)
		wantCounts(c, d, 2, 1)
		work(c)
		c.WantPlacement("a:1 b:1")
		replacement := podOn(c, "b")
		plantest.Remove(c, pod)
		work(c)
		wantCounts(c, d, 1, 1)
		if !c.Exists(replacement) {
			t.Error("the replacement was deleted")
		}
	})
}

func TestMoveEndsWithoutTheLossOfAPod(t *testing.T) {
	for _, test := range []struct {
		name        string
		reason      resource.MoveReason
		do          func(*plantest.Cluster, *appsv1.Deployment)
		event, text string
	}{
		{"no node fits", resource.MoveDrain, func(c *plantest.Cluster, _ *appsv1.Deployment) { cordon(c, true, "b") }, "MoveFailed", "fits on no node"},
		{"quota", resource.MoveDrain, func(c *plantest.Cluster, _ *appsv1.Deployment) { plantest.Create(c, plantest.PodQuota(2)) }, "MoveFailed", "exceeded quota"},
		{"the client gives up", resource.MoveDrain, func(c *plantest.Cluster, _ *appsv1.Deployment) { work(c); time.Sleep(moveTimeout) }, "MoveFailed", "within 3m0s"},
		{"uncordoned", resource.MoveDrain, func(c *plantest.Cluster, _ *appsv1.Deployment) {
			c.Settle(Plan)
			cordon(c, false, "a")
			c.Settle(Plan)
		}, "MoveCanceled", "no longer cordoned"},
		{"never ready", resource.MoveRebalance, func(c *plantest.Cluster, _ *appsv1.Deployment) {
			c.Settle(Plan)
			c.SettleNew(scheduling.NewPlanner)
			time.Sleep(moveTimeout)
			c.Settle(Plan)
		}, "MoveFailed", "within 3m0s"},
		{"no better node", resource.MoveRebalance, func(c *plantest.Cluster, _ *appsv1.Deployment) { cordon(c, true, "b") }, "MoveFailed", "does not improve"},
		{"budget", resource.MoveRebalance, func(c *plantest.Cluster, d *appsv1.Deployment) {
			plantest.Create(c, &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
				Spec: policyv1.PodDisruptionBudgetSpec{Selector: d.Spec.Selector, MinAvailable: new(intstr.FromInt32(3))}})
			work(c)
			c.WantPlacement("a:2 b:1")
			time.Sleep(moveTimeout)
		}, "MoveFailed", "within 3m0s"},
		{"asked to stay", resource.MoveRebalance, func(c *plantest.Cluster, d *appsv1.Deployment) {
			c.Settle(Plan)
			c.SettleNew(scheduling.NewPlanner)
			c.RunAll(plantest.AnyPod)
			plantest.Edit(c, d, func(d *appsv1.Deployment) { d.Annotations[wire.AnnotationRebalance] = "false" })
		}, "MoveCanceled", "asked it to stay"},
		{"no surge any more", resource.MoveRebalance, func(c *plantest.Cluster, d *appsv1.Deployment) {
			plantest.Edit(c, d, func(d *appsv1.Deployment) { d.Spec.Strategy.RollingUpdate.MaxSurge = new(intstr.FromInt32(0)) })
		}, "MoveCanceled", "has changed"},
	} {
		t.Run(test.name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				d, pod := markedOnA(c, 2, test.reason)
				c.CheckPodBounds(t, 2, 3)
				test.do(c, d)
				work(c)
				c.WantPlacement("a:2")
				c.WantEvents(test.event, 1, test.text)
				if move := resource.MoveOf(plantest.Read(c, pod)); move.InFlight() || (move.Failure != "") != (test.event == "MoveFailed") {
					t.Errorf("the pod's mark is %+v", move)
				}
			})
		})
	}
}

func TestRolloutDuringAMoveKeepsItsSurge(t *testing.T) {
	for _, reason := range []resource.MoveReason{resource.MoveDrain, resource.MoveRebalance} {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			d, _ := markedOnA(c, 2, reason)
			c.CheckPodBounds(t, 2, 3)
			c.Settle(Plan)
			plantest.Edit(c, d, plantest.WithImage("v2"))
			work(c)
			wantCounts(c, d, 2, 2)
			if c.ReplicaSetSizes()["v2"] != 2 {
				t.Errorf("%s: the rollout stands at %v", reason, c.ReplicaSetSizes())
			}
		})
	}
}

func TestMarkInATemplateMovesNothing(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Deployment("web", 3)
		d.Spec.Template.Annotations = map[string]string{wire.AnnotationMove: `{"pod":"copied","reason":"Rebalance","time":"2000-01-01T00:00:00Z"}`}
		c.CheckPodBounds(t, 0, 3)
		spreadOut(c, d)
		c.WantPlacement("a:1 b:1 c:1")
	})
}
