package deployment

import (
	"maps"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// TestConformanceOfReplicas: each part is named by the id of its row.
func TestConformanceOfReplicas(t *testing.T) {
	for id, test := range map[string]func(*testing.T, *plantest.Cluster){
		"deploy-rolling-update":         rollAdopted,
		"deploy-rollover":               rollOver,
		"deploy-recreate":               recreateNeverMixesTemplates,
		"deploy-revision-history-limit": keepNoHistory,
		"deploy-proportional-scaling":   scaleInProportion,
		"deploy-lifecycle":              deploymentLifecycle,
		"rs-replace-and-patch":          replicaSetLifecycle,
	} {
		t.Run(id, func(t *testing.T) { plantest.Bubble(t, test) })
	}
}

// adopted is a Deployment that finds a ReplicaSet that it has not made.
func adopted(c *plantest.Cluster) *appsv1.Deployment {
	set := plantest.Create(c, plantest.ReplicaSet("web", 3))
	finish(c)
	d := plantest.Deployment("web", 3)
	plantest.WithImage("v2")(d)
	d = plantest.Create(c, d)
	c.Plan(Plan)
	if ref := plan.ControllerOf(plantest.Read(c, set)); ref == nil || ref.UID != d.UID {
		c.T.Errorf("the ReplicaSet belongs to %v", ref)
	}
	return d
}

func rollAdopted(t *testing.T, c *plantest.Cluster) {
	d := adopted(c)
	finish(c)
	if got := c.ReplicaSetSizes(); !maps.Equal(got, map[string]int32{"v1": 0, "v2": 3}) || len(c.Pods("default")) != 3 {
		t.Errorf("sets %v, %d pods", got, len(c.Pods("default")))
	}
	if s := plantest.Read(c, d).Status; s.ReadyReplicas != 3 || s.UpdatedReplicas != 3 {
		t.Errorf("status %+v", s)
	}
}

func deploymentLifecycle(t *testing.T, c *plantest.Cluster) {
	d := plantest.Create(c, plantest.Deployment("web", 1))
	want := func(what, app string, n int32) {
		t.Helper()
		finish(c)
		got := plantest.Read(c, d)
		if s := got.Status; s.ReadyReplicas != n || s.Replicas != n || s.ObservedGeneration != got.Generation || c.ReplicaSetSizes()[app] != n {
			t.Errorf("after the %s: sets %v, status %+v", what, c.ReplicaSetSizes(), s)
		}
	}
	want("creation", "v1", 1)
	plantest.Edit(c, d, func(d *appsv1.Deployment) { plantest.WithImage("v2")(d); plantest.WithReplicas(2)(d) })
	want("patch", "v2", 2)
	plantest.Edit(c, d, plantest.WithReplicas(4))
	want("scaling", "v2", 4)
	plantest.Edit(c, d, func(d *appsv1.Deployment) { d.Status.ReadyReplicas = 7 })
	want("wrong status", "v2", 4)
	plantest.Remove(c, d)
	c.Settle(garbage.Plan)
	c.StopTerminating()
	if len(c.ReplicaSetSizes())+len(c.Pods("default")) > 0 {
		t.Errorf("after the end: %v, %d pods", c.ReplicaSetSizes(), len(c.Pods("default")))
	}
}

func replicaSetLifecycle(t *testing.T, c *plantest.Cluster) {
	set := plantest.Create(c, plantest.ReplicaSet("web", 1))
	want := func(what string, n int32) {
		t.Helper()
		finish(c)
		if s := plantest.Read(c, set).Status; s.ReadyReplicas != n || s.Replicas != n || len(c.ActivePods("default")) != int(n) {
			t.Errorf("after the %s: %d pods, status %+v", what, len(c.ActivePods("default")), s)
		}
	}
	want("creation", 1)
	plantest.Edit(c, set, func(s *appsv1.ReplicaSet) { s.Spec.Replicas = ptr.To[int32](2) })
	want("scaling", 2)
	plantest.Edit(c, set, func(s *appsv1.ReplicaSet) {
		s.Labels["patched"], s.Spec.Replicas = "yes", ptr.To[int32](3)
		s.Spec.Template.Spec.Containers[0].Image = "v2"
	})
	want("patch", 3)
	images := map[string]int{}
	for _, pod := range c.Pods("default") {
		images[pod.Spec.Containers[0].Image]++
	}
	if images["v1"] != 2 || images["v2"] != 1 {
		t.Errorf("a ReplicaSet replaces no pods of an old template: %v", images)
	}
}
