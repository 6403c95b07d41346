package service

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// planEndpointsAndSlices is what keeps services' endpoints, together.
func planEndpointsAndSlices(w *plan.World) (*plan.Plan, error) {
	p, err := Plan(w)
	if err != nil {
		return nil, err
	}
	other := *w
	more, err := planEndpoints(&other)
	if err != nil {
		return nil, err
	}
	p.Drafts = append(p.Drafts, more.Drafts...)
	return p, nil
}

func endpointsOf(name string) *corev1.Endpoints {
	return &corev1.Endpoints{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}}
}

// shown is a Endpoints' or slices' content in short: "10.0.0.1:80 !10.0.0.2:80",
// with a mark at those that are not ready.
func shown(e *corev1.Endpoints) string {
	var all []string
	for _, s := range e.Subsets {
		for _, p := range s.Ports {
			for _, a := range s.Addresses {
				all = append(all, fmt.Sprintf("%s:%d", a.IP, p.Port))
			}
			for _, a := range s.NotReadyAddresses {
				all = append(all, fmt.Sprintf("!%s:%d", a.IP, p.Port))
			}
		}
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func shownSlices(all []*discoveryv1.EndpointSlice) string {
	var out []string
	for _, s := range all {
		for _, p := range s.Ports {
			for _, e := range s.Endpoints {
				mark := ""
				if !*e.Conditions.Ready {
					mark = "!"
				}
				out = append(out, fmt.Sprintf("%s%s:%d", mark, e.Addresses[0], *p.Port))
			}
		}
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

func TestEndpointsSayWhatSlicesSay(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		service := plantest.Create(c, plantest.Service("web", intstr.FromString("http")))
		c.Settle(planEndpointsAndSlices)
		e := plantest.Read(c, endpointsOf("web"))
		if len(c.EndpointSlices("web")) != 1 || len(e.Subsets) != 0 {
			t.Fatalf("without pods: %+v, %+v", c.EndpointSlices("web"), e)
		}
		pods := webPods(c, 3)
		plantest.Edit(c, pods[1], func(p *corev1.Pod) {
			podutil.SetCondition(p, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse}, metav1.Now())
		})
		plantest.Remove(c, pods[2]) // bound: it terminates
		c.Settle(planEndpointsAndSlices)
		want := fmt.Sprintf("!%s:8080 %s:8080", pods[1].Status.PodIP, pods[0].Status.PodIP)
		if e = plantest.Read(c, e); shown(e) != want {
			t.Errorf("%s, want %s", shown(e), want)
		}
		if errs, _ := resource.ForObject(e).ValidateUpdate(e, e); len(errs) > 0 {
			t.Errorf("the API would refuse it: %v", errs)
		}
		plantest.Edit(c, e, func(e *corev1.Endpoints) { e.Subsets = nil })
		c.Settle(planEndpointsAndSlices)
		if e = plantest.Read(c, e); shown(e) != want {
			t.Errorf("after somebody's change: %s, want %s", shown(e), want)
		}
		plantest.Remove(c, service)
		c.Settle(planEndpointsAndSlices)
		c.Settle(garbage.Plan)
		if len(c.EndpointSlices("web")) > 0 || c.Exists(e) {
			t.Error("endpoints without a service")
		}
	})
}

func TestEndpointsByHandAreMirrored(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		service := plantest.Service("db", intstr.FromInt32(5432))
		service.Spec.Selector = nil
		service = plantest.Create(c, service)
		c.Settle(planEndpointsAndSlices)
		if c.Exists(endpointsOf("db")) {
			t.Fatal("Endpoints of a service that nobody has given any")
		}
		e := endpointsOf("db")
		port := []corev1.EndpointPort{{Name: "web", Port: 5432, Protocol: corev1.ProtocolTCP}}
		e.Subsets = []corev1.EndpointSubset{
			{Addresses: []corev1.EndpointAddress{{IP: "192.0.2.5"}, {IP: "192.0.2.5"}, {IP: "fd00::5"}}, NotReadyAddresses: []corev1.EndpointAddress{{IP: "192.0.2.6"}}, Ports: port},
			{Addresses: []corev1.EndpointAddress{{IP: "192.0.2.5"}}, Ports: port},
		}
		e = plantest.Create(c, e)
		c.Settle(planEndpointsAndSlices)
		if got := shownSlices(c.EndpointSlices("db")); got != "!192.0.2.6:5432 192.0.2.5:5432 fd00::5:5432" {
			t.Errorf("mirrored %s", got)
		}
		plantest.Edit(c, e, func(e *corev1.Endpoints) {
			e.Subsets = []corev1.EndpointSubset{{Addresses: []corev1.EndpointAddress{{IP: "192.0.2.7"}}, Ports: []corev1.EndpointPort{{Name: "web", Port: 5433, Protocol: corev1.ProtocolTCP}}}}
		})
		c.Settle(planEndpointsAndSlices)
		if got := shownSlices(c.EndpointSlices("db")); got != "192.0.2.7:5433" {
			t.Errorf("mirrored %s after a change", got)
		}
		plantest.Remove(c, e)
		c.Settle(planEndpointsAndSlices)
		if got := c.EndpointSlices("db"); len(got) > 0 {
			t.Errorf("slices without Endpoints: %+v", got)
		}

		// The other way: slices by hand.
		ready, name, number, protocol := true, "web", int32(5432), corev1.ProtocolTCP
		plantest.Create(c, &discoveryv1.EndpointSlice{
			ObjectMeta:  metav1.ObjectMeta{Namespace: "default", Name: "by-hand", Labels: map[string]string{discoveryv1.LabelServiceName: "db"}},
			AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Name: &name, Port: &number, Protocol: &protocol}},
			Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"192.0.2.9"}, Conditions: discoveryv1.EndpointConditions{Ready: &ready}}},
		})
		c.Settle(planEndpointsAndSlices)
		if got := shown(plantest.Read(c, e)); got != "192.0.2.9:5432" || len(c.EndpointSlices("db")) != 1 {
			t.Errorf("Endpoints %s, slices %+v", got, c.EndpointSlices("db"))
		}
		plantest.Edit(c, service, func(s *corev1.Service) {
			s.Spec = corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: "db.example.org"}
		})
		c.Settle(planEndpointsAndSlices)
		if c.Exists(e) {
			t.Error("Endpoints of an external name")
		}
	})
}

func TestEndpointsHaveABound(t *testing.T) {
	slice := &discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressTypeIPv4}
	for i := range maxEndpointsAddresses + 1 {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{fmt.Sprintf("10.42.%d.%d", i/250, i%250)}})
	}
	subsets, truncated := subsetsOf([]*discoveryv1.EndpointSlice{slice}, discoveryv1.AddressTypeIPv4)
	if !truncated || len(subsets) != 1 || len(subsets[0].Addresses) != maxEndpointsAddresses {
		t.Errorf("%d subsets, cut %v", len(subsets), truncated)
	}
}

// Pods that resolve a named port differently, and what DNS and topology need.
func TestSlicesTellPodsApart(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		node := plantest.Node("w1")
		node.Labels[corev1.LabelTopologyZone] = "east"
		plantest.Create(c, node)
		service := plantest.Service("web", intstr.FromString("http"))
		service.Spec.ClusterIP, service.Spec.ClusterIPs = corev1.ClusterIPNone, []string{corev1.ClusterIPNone}
		service.Spec.Ports = append(service.Spec.Ports, corev1.ServicePort{Name: "more", Port: 81, TargetPort: intstr.FromString("admin")})
		plantest.Create(c, service)
		for i, number := range []int32{8080, 8081} {
			pod := plantest.Pod(fmt.Sprintf("web-%d", i), map[string]string{"app": "web"})
			pod.Spec.NodeName, pod.Spec.Hostname, pod.Spec.Subdomain = "w1", pod.Name, "web"
			pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{Name: "http", ContainerPort: number}}
			if i == 1 {
				pod.Spec.Containers[0].Ports = append(pod.Spec.Containers[0].Ports, corev1.ContainerPort{Name: "admin", ContainerPort: 9000})
			}
			c.RunPod(plantest.Create(c, pod))
		}
		c.Settle(planEndpointsAndSlices)
		found := c.EndpointSlices("web")
		if len(found) != 2 {
			t.Fatalf("slices %+v", found)
		}
		for _, s := range found {
			e := s.Endpoints[0]
			want := 1
			if e.TargetRef.Name == "web-1" {
				want = 2
			}
			if len(s.Endpoints) != 1 || len(s.Ports) != want || *e.Zone != "east" || *e.Hostname != e.TargetRef.Name || s.Labels[corev1.IsHeadlessService] != "" {
				t.Errorf("slice %+v", s)
			}
			if _, headless := s.Labels[corev1.IsHeadlessService]; !headless {
				t.Error("no label of a headless service")
			}
		}
		if e := plantest.Read(c, endpointsOf("web")); len(e.Subsets) != 2 {
			t.Errorf("subsets %+v", e.Subsets)
		}
	})
}

func TestEndpointsStayWithoutTheSelector(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		service := plantest.Create(c, plantest.Service("web", intstr.FromString("http")))
		want := webPods(c, 1)[0].Status.PodIP + ":8080"
		c.Settle(planEndpointsAndSlices)
		plantest.Edit(c, service, func(s *corev1.Service) { s.Spec.Selector = nil })
		for c.Plan(planEndpointsAndSlices) > 0 {
			if got := shownSlices(c.EndpointSlices("web")); !strings.Contains(got, want) {
				t.Fatalf("the slices have %q, want %s at all times", got, want)
			}
		}
		plantest.Edit(c, endpointsOf("web"), func(e *corev1.Endpoints) {
			e.Subsets[0].Addresses = []corev1.EndpointAddress{{IP: "192.0.2.5"}}
		})
		c.Settle(planEndpointsAndSlices)
		if got := shownSlices(c.EndpointSlices("web")); got != "192.0.2.5:8080" {
			t.Errorf("the slices have %q, want the user's address alone", got)
		}
	})
}

func TestEndpointsOmitPodsWithoutThePort(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.Service("web", intstr.FromString("missing")))
		webPods(c, 1)
		c.Settle(planEndpointsAndSlices)
		if e := plantest.Read(c, endpointsOf("web")); len(e.Subsets) > 0 {
			t.Errorf("subsets %+v, want none", e.Subsets)
		}
	})
}

func TestOrphanedSlicesStayForTheNextService(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		service := plantest.Create(c, plantest.Service("web", intstr.FromString("http")))
		webPods(c, 1)
		c.Settle(Plan)
		plantest.Remove(c, service, metav1.FinalizerOrphanDependents)
		c.Settle(Plan)
		c.Settle(garbage.Plan)
		c.Settle(Plan)
		if c.Exists(service) || len(c.EndpointSlices("web")) != 1 {
			t.Fatalf("the slices are %+v, want one without its Service", c.EndpointSlices("web"))
		}
		plantest.Create(c, plantest.Service("web", intstr.FromString("http")))
		c.Settle(Plan)
		if got := c.EndpointSlices("web"); len(got) != 1 || len(got[0].OwnerReferences) != 1 {
			t.Errorf("the slices are %+v, want one of the new Service", got)
		}
	})
}
