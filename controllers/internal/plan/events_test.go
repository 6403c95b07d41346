package plan_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/nodelifecycle"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

// TestControllersTellWhatTheyDo: what `kubectl describe` shows of a Deployment,
// its ReplicaSet and a pod on their way.
func TestControllersTellWhatTheyDo(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("w1")
		d := plantest.Create(c, plantest.Deployment("web", 3))
		c.Settle(deployment.Plan)
		c.SettleNew(scheduling.NewPlanner)
		pod := c.Pods("default")[0]
		set := plan.ControllerOf(pod).Name
		c.WantEvents("ScalingReplicaSet", 1, "Deployment web deployment-controller x1: Scaled up replica set "+set+" from 0 to 3")
		c.WantEvents("SuccessfulCreate", 3, "ReplicaSet "+set+" replicaset-controller x1: Created pod: "+pod.Name)
		c.WantEvents("Scheduled", 3, "Pod "+pod.Name+" default-scheduler x1: Successfully assigned default/"+pod.Name+" to w1")

		for _, size := range []int32{1, 3, 1} {
			plantest.Edit(c, d, func(d *appsv1.Deployment) { d.Spec.Replicas = &size })
			c.Settle(deployment.Plan)
		}
		c.WantEvents("ScalingReplicaSet", 3, "x2: Scaled down replica set "+set+" from 3 to 1")
		c.WantEvents("SuccessfulDelete", 4, "Deleted pod: ")

		many := int32(120) // three commands of at most 50 pods
		plantest.Edit(c, d, func(d *appsv1.Deployment) { d.Spec.Replicas = &many })
		before := len(c.Events("SuccessfulCreate"))
		c.Settle(deployment.Plan)
		if n := len(c.Events("SuccessfulCreate")) - before; n != 3*(plan.MaxSeparateEvents+1) {
			t.Errorf("%d events about 119 pods", n)
		}
	})
}

// TestUnschedulablePodWritesLittle: one event for as long as it waits, counted
// now and then, with the current reasons by number.
func TestUnschedulablePodWritesLittle(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		small := c.ReadyNodes("w1", "w2", "w3")
		for _, node := range small[1:] {
			plantest.Edit(c, node, func(n *corev1.Node) {
				n.Spec.Taints = []corev1.Taint{{Key: "x", Value: "y", Effect: corev1.TaintEffectNoSchedule}}
			})
		}
		large := plantest.Pod("large", nil)
		large.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse("100")}
		plantest.Create(c, large)
		revision := c.Store.View().Revision()
		for range 300 { // ten minutes of a scheduler that is kicked all the time
			c.Plan(scheduling.NewPlanner())
			time.Sleep(2 * time.Second)
		}
		c.WantEvents("FailedScheduling", 1, "Pod large default-scheduler x2: 0/3 nodes are available: 1 Insufficient cpu, 2 node(s) had untolerated taint {x: y}.")
		if n := c.Store.View().Revision() - revision; n > 3 {
			t.Errorf("%d writes about a pod that waits", n)
		}
	})
}

// TestNobodyHoldsAControllerUpByItsEvent: an object under the event's name that
// is somebody else's is left alone, and the pod is bound all the same.
func TestNobodyHoldsAControllerUpByItsEvent(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("w1")
		pod := plantest.Create(c, plantest.Pod("web", nil))
		w := c.World()
		squat := plan.NewEvent(w, pod, plan.Event{Source: corev1.DefaultSchedulerName, Reason: "Scheduled", Message: "Successfully assigned default/web to w1"})
		squat.Source = corev1.EventSource{Component: "kubelet", Host: "w2"}
		squat = plantest.Create(c, squat)
		p, err := scheduling.NewPlanner()(c.World())
		if err != nil {
			t.Fatal(err)
		}
		plantest.Edit(c, squat, func(e *corev1.Event) { e.Count++ })
		for _, cmd := range plantest.Commands(p) {
			if !c.Apply(&plan.Change{Pre: cmd.Pre, Ops: cmd.Ops}) {
				t.Error("the bind was refused")
			}
		}
		if plantest.Read(c, pod).Spec.NodeName != "w1" {
			t.Error("the pod is not bound")
		}
	})
}

func TestSizeThatIsNotAcceptedIsTold(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		node := c.ReadyNodes("w1")[0]
		plantest.Edit(c, node, func(n *corev1.Node) {
			n.Annotations = map[string]string{resource.AnnotationAccepted: "cpu=4", resource.AnnotationReported: "cpu=64,memory=1Ti"}
		})
		c.Settle(nodelifecycle.Plan)
		c.WantEvents("SizeNotAccepted", 1, "sheepctl annotate --overwrite node w1 shepherd.io/accepted-capacity=cpu=64,memory=1Ti")
	})
}

// TestOldTemplatesMakePods: what an earlier version has accepted and nobody
// honours is told of each pod that lacks it.
func TestOldTemplatesMakePods(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		d := plantest.Deployment("web", 3)
		d.Spec.Template.Spec.SetHostnameAsFQDN = new(true) // honoured, also before the command level allows new ones
		d.Spec.Template.Spec.ResourceClaims = []corev1.PodResourceClaim{{Name: "gpu", ResourceClaimName: new("gpu")}}
		plantest.Create(c, d)
		plantest.Create(c, plantest.Deployment("plain", 2))
		c.Settle(deployment.Plan)
		if n := len(c.ActivePods("default")); n != 5 {
			t.Errorf("%d pods, want 5", n)
		}
		c.WantEvents("AskedInVain", 3, "no longer valid: spec.resourceClaims: Forbidden: ResourceClaims are not supported")
	})
}
