package service

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

func webPods(c *plantest.Cluster, n int) []*corev1.Pod {
	var pods []*corev1.Pod
	for i := range n {
		pod := plantest.Create(c, plantest.Pod(fmt.Sprintf("web-%03d", i), map[string]string{"app": "web"}))
		pod.Spec.NodeName = "w1"
		c.RunPod(pod)
		pods = append(pods, plantest.Read(c, pod))
	}
	return pods
}

func TestServiceGetsAddressAndEmptySlice(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		service := plantest.Create(c, plantest.Service("web", intstr.FromInt32(8080)))
		c.Settle(Plan)
		service = plantest.Read(c, service)
		if service.Spec.ClusterIP == "" || c.Store.View().Get(resource.ClusterIPKey(service.Spec.ClusterIP)) == nil {
			t.Errorf("cluster IP %q has no reservation", service.Spec.ClusterIP)
		}
		if s := c.EndpointSlices("web"); len(s) != 1 || len(s[0].Endpoints) != 0 || *s[0].Ports[0].Port != 8080 {
			t.Fatalf("slices %+v", s)
		}
		fixed := plantest.Service("fixed", intstr.FromInt32(1))
		fixed.Spec.ClusterIP, fixed.Spec.ClusterIPs = "10.43.0.77", []string{"10.43.0.77"}
		plantest.Create(c, fixed)
		c.Settle(Plan)
		if c.Store.View().Get(resource.ClusterIPKey("10.43.0.77")) == nil {
			t.Error("the reservation was not repaired")
		}
	})
}

func TestSlicesFollowThePods(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		service := plantest.Create(c, plantest.Service("web", intstr.FromString("http")))
		pods := webPods(c, 3)
		c.Settle(Plan)
		s := c.EndpointSlices("web")
		if len(s) != 1 || len(s[0].Endpoints) != 3 || *s[0].Ports[0].Port != 8080 || s[0].Labels[discoveryv1.LabelManagedBy] != sliceManager {
			t.Fatalf("slices %+v", s)
		}
		e := s[0].Endpoints[0]
		if e.TargetRef.UID != pods[0].UID || *e.NodeName != "w1" || !*e.Conditions.Ready || e.Addresses[0] != pods[0].Status.PodIP {
			t.Errorf("endpoint %+v", e)
		}
		plantest.Edit(c, pods[0], func(p *corev1.Pod) {
			podutil.SetCondition(p, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse}, metav1.Now())
		})
		plantest.Remove(c, pods[1]) // bound: it terminates
		c.Settle(Plan)
		conditions := c.EndpointSlices("web")[0].Endpoints
		if *conditions[0].Conditions.Ready || *conditions[1].Conditions.Ready || !*conditions[1].Conditions.Terminating ||
			!*conditions[1].Conditions.Serving || !*conditions[2].Conditions.Ready {
			t.Errorf("conditions %+v", conditions)
		}
		// Members of a clustered database find each other before they are ready.
		plantest.Edit(c, service, func(s *corev1.Service) { s.Spec.PublishNotReadyAddresses = true })
		c.Settle(Plan)
		for i, e := range c.EndpointSlices("web")[0].Endpoints {
			if !*e.Conditions.Ready {
				t.Errorf("endpoint %d, though all are to be published: %+v", i, e.Conditions)
			}
		}
		plantest.Edit(c, service, func(s *corev1.Service) { s.Spec.Selector = nil })
		c.Settle(Plan)
		if s := c.EndpointSlices("web"); len(s) == 0 {
			t.Error("the slices went with the selector")
		}
		plantest.Edit(c, service, func(s *corev1.Service) {
			s.Spec = corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: "web.example.org"}
		})
		c.Settle(Plan)
		if s := c.EndpointSlices("web"); len(s) != 0 {
			t.Errorf("%d slices of an external name", len(s))
		}
	})
}

func TestSlicesAreFullBeforeTheyAreMany(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		service := plantest.Create(c, plantest.Service("web", intstr.FromInt32(8080)))
		pods := webPods(c, 250)
		c.Settle(Plan)
		before := map[string]string{}
		for _, s := range c.EndpointSlices("web") {
			if len(s.Endpoints) > index.SliceCapacity {
				t.Errorf("%d endpoints in a slice", len(s.Endpoints))
			}
			before[s.Name] = s.ResourceVersion
		}
		if len(before) != 3 {
			t.Fatalf("%d slices, want 3", len(before))
		}
		c.MustApply((&plan.Change{}).Remove(pods[0]))
		c.Settle(Plan)
		changed := 0
		for _, s := range c.EndpointSlices("web") {
			if before[s.Name] != s.ResourceVersion {
				changed++
			}
		}
		if changed != 1 {
			t.Errorf("one pod less changed %d slices", changed)
		}
		plantest.Remove(c, service)
		c.Settle(Plan)
		if s := c.EndpointSlices("web"); len(s) != 0 {
			t.Errorf("%d slices of a removed service", len(s))
		}
	})
}
