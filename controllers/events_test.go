package controllers

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/api/resource"
)

// told lists what events say, with how often, as "Deployment web ScalingReplicaSet x1: ...".
func (c *testCluster) told(reason string) (lines []string) {
	for _, e := range all[*corev1.Event](c, resEvents, "") {
		if e.Reason == reason {
			lines = append(lines, fmt.Sprintf("%s %s %s x%d: %s", e.InvolvedObject.Kind, e.InvolvedObject.Name, e.Source.Component, e.Count, e.Message))
		}
	}
	return lines
}

func (c *testCluster) tells(reason string, n int, want string) {
	c.t.Helper()
	lines := c.told(reason)
	if len(lines) != n || n > 0 && !strings.Contains(strings.Join(lines, "\n"), want) {
		c.t.Errorf("%d events %s, want %d with %q:\n%s", len(lines), reason, n, want, strings.Join(lines, "\n"))
	}
}

// TestControllersTellWhatTheyDo: what `kubectl describe` shows of a Deployment,
// its ReplicaSet and a pod on their way.
func TestControllersTellWhatTheyDo(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		c.healthy("w1")
		d := create(c, testDeployment("web", 3))
		c.settle(planReplication)
		c.settleNew(newSchedulingPlanner)
		pod := c.pods("default")[0]
		set := controllerOf(pod).Name
		c.tells("ScalingReplicaSet", 1, "Deployment web deployment-controller x1: Scaled up replica set "+set+" from 0 to 3")
		c.tells("SuccessfulCreate", 3, "ReplicaSet "+set+" replicaset-controller x1: Created pod: "+pod.Name)
		c.tells("Scheduled", 3, "Pod "+pod.Name+" default-scheduler x1: Successfully assigned default/"+pod.Name+" to w1")

		for _, size := range []int32{1, 3, 1} {
			edit(c, d, func(d *appsv1.Deployment) { d.Spec.Replicas = &size })
			c.settle(planReplication)
		}
		c.tells("ScalingReplicaSet", 3, "x2: Scaled down replica set "+set+" from 3 to 1")
		c.tells("SuccessfulDelete", 4, "Deleted pod: ")

		many := int32(120) // three commands of at most 50 pods
		edit(c, d, func(d *appsv1.Deployment) { d.Spec.Replicas = &many })
		before := len(c.told("SuccessfulCreate"))
		c.settle(planReplication)
		if n := len(c.told("SuccessfulCreate")) - before; n != 3*(eventsApart+1) {
			t.Errorf("%d events about 119 pods", n)
		}
	})
}

// TestUnschedulablePodWritesLittle: one event for as long as it waits, counted
// now and then, with the present reasons by number.
func TestUnschedulablePodWritesLittle(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		small := c.healthy("w1", "w2", "w3")
		for _, node := range small[1:] {
			edit(c, node, func(n *corev1.Node) {
				n.Spec.Taints = []corev1.Taint{{Key: "x", Value: "y", Effect: corev1.TaintEffectNoSchedule}}
			})
		}
		large := testPod("large", nil)
		large.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse("100")}
		create(c, large)
		revision := c.store.View().Revision()
		for range 300 { // ten minutes of a scheduler that is kicked all the time
			c.plan(newSchedulingPlanner())
			time.Sleep(2 * time.Second)
		}
		c.tells("FailedScheduling", 1, "Pod large default-scheduler x2: 0/3 nodes are available: 1 Insufficient cpu, 2 node(s) had untolerated taint {x: y}.")
		if n := c.store.View().Revision() - revision; n > 3 {
			t.Errorf("%d writes about a pod that waits", n)
		}
	})
}

// TestNobodyHoldsAControllerUpByItsEvent: an object under the event's name that
// is somebody else's is left alone, and the pod is bound all the same.
func TestNobodyHoldsAControllerUpByItsEvent(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		c.healthy("w1")
		pod := create(c, testPod("web", nil))
		w := c.world()
		squat := w.event(pod, report{source: corev1.DefaultSchedulerName, reason: "Scheduled", message: "Successfully assigned default/web to w1"})
		squat.Source = corev1.EventSource{Component: "kubelet", Host: "w2"}
		squat = create(c, squat)
		p, err := newSchedulingPlanner()(c.world())
		if err != nil {
			t.Fatal(err)
		}
		edit(c, squat, func(e *corev1.Event) { e.Count++ })
		for _, cmd := range p.commands() {
			if !c.apply(&change{pre: cmd.Pre, ops: cmd.Ops}) {
				t.Error("the bind was refused")
			}
		}
		if read(c, pod).Spec.NodeName != "w1" {
			t.Error("the pod is not bound")
		}
	})
}

func TestSizeThatIsNotAcceptedIsTold(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		node := c.healthy("w1")[0]
		edit(c, node, func(n *corev1.Node) {
			n.Annotations = map[string]string{resource.AnnotationAccepted: "cpu=4", resource.AnnotationReported: "cpu=64,memory=1Ti"}
		})
		c.settle(planNodes)
		c.tells("SizeNotAccepted", 1, "sheepctl annotate --overwrite node w1 shepherd.io/accepted-capacity=cpu=64,memory=1Ti")
	})
}

// TestOldTemplatesMakePods: what an earlier version has accepted and nobody
// honours is told of each pod that lacks it.
func TestOldTemplatesMakePods(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		d := testDeployment("web", 3)
		d.Spec.Template.Spec.SetHostnameAsFQDN = new(true) // honoured, also before the command level allows new ones
		d.Spec.Template.Spec.ResourceClaims = []corev1.PodResourceClaim{{Name: "gpu", ResourceClaimName: new("gpu")}}
		create(c, d)
		create(c, testDeployment("plain", 2))
		c.settle(planReplication)
		if n := len(c.activePods("default")); n != 5 {
			t.Errorf("%d pods, want 5", n)
		}
		c.tells("AskedInVain", 3, "no longer valid: spec.resourceClaims: Forbidden: ResourceClaims are not supported")
	})
}
