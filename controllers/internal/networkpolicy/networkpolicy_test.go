package networkpolicy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/podrun"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// peersOf is what the slices of a selector say: "10.42.0.1 10.42.0.2:8080", or "none".
func peersOf(c *plantest.Cluster, peer networkingv1.NetworkPolicyPeer) string {
	c.T.Helper()
	hash, err := wire.PolicyPeers(&peer)
	if err != nil {
		c.T.Fatal(err)
	}
	var out []string
	found := false
	for _, s := range plantest.All[*discoveryv1.EndpointSlice](c, res.EndpointSlices, "default") {
		if s.Labels[wire.LabelPolicyPeers] != hash {
			continue
		}
		found = true
		for _, e := range s.Endpoints {
			text := e.Addresses[0]
			for _, p := range s.Ports {
				text += fmt.Sprintf(":%d", *p.Port)
			}
			out = append(out, text)
		}
	}
	if !found {
		return "none"
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

func TestPeersOfPolicies(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		other := plantest.Namespace("other")
		other.Labels = map[string]string{"team": "two"}
		other = plantest.Create(c, other)
		ips := map[string]string{}
		for _, name := range []string{"default/web-0", "default/web-1", "default/db-0", "other/web-0", "other/host-0"} {
			namespace, name, _ := strings.Cut(name, "/")
			app, _, _ := strings.Cut(name, "-")
			pod := plantest.Pod(name, map[string]string{"app": app})
			pod.Namespace = namespace
			pod.Spec.HostNetwork = app == "host"
			if name == "web-1" {
				pod.Spec.Containers[0].Ports[0].ContainerPort = 8081
			}
			pod = plantest.Create(c, pod)
			c.RunPod(pod)
			ips[namespace+"/"+name] = plantest.Read(c, pod).Status.PodIP
		}
		web := networkingv1.NetworkPolicyPeer{PodSelector: plantest.Selector("app", "web")}
		teams := networkingv1.NetworkPolicyPeer{NamespaceSelector: plantest.Selector("team", "two")}
		both := networkingv1.NetworkPolicyPeer{NamespaceSelector: &metav1.LabelSelector{}, PodSelector: plantest.Selector("app", "db")}
		nobody := networkingv1.NetworkPolicyPeer{PodSelector: plantest.Selector("app", "none")}
		block := networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{CIDR: "10.0.0.0/8"}}
		policy := plantest.Create(c, &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "p"}, Spec: networkingv1.NetworkPolicySpec{
			Ingress: []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{web, teams, both, nobody, block}}},
		}})
		expect := func(when string, peer networkingv1.NetworkPolicyPeer, want ...string) {
			t.Helper()
			slices.Sort(want)
			if got := peersOf(c, peer); got != strings.Join(want, " ") {
				t.Errorf("%s: %q, want %q", when, got, want)
			}
		}
		c.Settle(Plan)
		expect("pods of the namespace", web, ips["default/web-0"], ips["default/web-1"])
		expect("a namespace", teams, ips["other/web-0"])
		expect("both", both, ips["default/db-0"])
		expect("nobody", nobody)

		http := intstr.FromString("http")
		policy = plantest.Edit(c, policy, func(p *networkingv1.NetworkPolicy) {
			p.Spec.Egress = []networkingv1.NetworkPolicyEgressRule{{To: []networkingv1.NetworkPolicyPeer{web}, Ports: []networkingv1.NetworkPolicyPort{{Port: &http}}}}
		})
		c.Settle(Plan)
		expect("named ports", web, ips["default/web-0"]+":8080", ips["default/web-1"]+":8081")
		policy = plantest.Edit(c, policy, func(p *networkingv1.NetworkPolicy) { p.Spec.Egress[0].To = nil })
		c.Settle(Plan)
		expect("named ports anywhere", networkingv1.NetworkPolicyPeer{PodSelector: &metav1.LabelSelector{}, NamespaceSelector: &metav1.LabelSelector{}},
			ips["default/web-0"]+":8080", ips["default/web-1"]+":8081", ips["default/db-0"]+":8080", ips["other/web-0"]+":8080")
		policy = plantest.Edit(c, policy, func(p *networkingv1.NetworkPolicy) { p.Spec.Egress = nil })
		c.Settle(Plan)

		before := map[string]string{}
		for _, s := range plantest.All[*discoveryv1.EndpointSlice](c, res.EndpointSlices, "default") {
			before[s.Name] = s.ResourceVersion
		}
		gone := plantest.Read(c, testPodIn("other", "web-0"))
		c.MustApply((&plan.Change{}).Remove(gone))
		c.Settle(Plan)
		expect("a pod less", teams)
		changed := 0
		for _, s := range plantest.All[*discoveryv1.EndpointSlice](c, res.EndpointSlices, "default") {
			if before[s.Name] != s.ResourceVersion {
				changed++
			}
		}
		if changed != 1 {
			t.Errorf("one pod less changed %d slices", changed)
		}
		plantest.Edit(c, other, func(ns *corev1.Namespace) { ns.Labels = nil })
		plantest.Edit(c, plantest.Read(c, testPodIn("default", "db-0")), func(p *corev1.Pod) { p.Labels = nil })
		c.Settle(Plan)
		expect("other labels of a namespace", teams)
		expect("other labels of a pod", both)
		plantest.Remove(c, policy)
		c.Settle(Plan)
		expect("no policy", web, "none")
	})
}

func TestPodOfARunIsAPeerAsItsTemplate(t *testing.T) {
	for _, policyIsFirst := range []bool{false, true} {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			web := networkingv1.NetworkPolicyPeer{PodSelector: plantest.Selector("app", "web")}
			db := networkingv1.NetworkPolicyPeer{PodSelector: plantest.Selector("app", "db")}
			policy := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "p"}}
			policy.Spec.Ingress = []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{web, db}}}
			plantest.Create(c, policy)
			if policyIsFirst {
				c.Settle(Plan)
			}
			pod := plantest.Pod("migrate", map[string]string{"app": "web"})
			podrun.HideLabels(&pod.ObjectMeta)
			pod = plantest.Create(c, pod)
			c.RunPod(pod)
			c.Settle(Plan)
			if got, want := peersOf(c, web)+"|"+peersOf(c, db), plantest.Read(c, pod).Status.PodIP+"|"; got != want {
				t.Errorf("the peers are %q, want %q", got, want)
			}
		})
	}
}

func testPodIn(namespace, name string) *corev1.Pod {
	pod := plantest.Pod(name, nil)
	pod.Namespace = namespace
	return pod
}

// TestPeersElsewhereAreBounded: every server and node keeps the addresses that each selector
// finds, and one namespace's policies may ask for all pods again and again.
func TestPeersElsewhereAreBounded(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		for i := range maxCrossNamespacePeers/100 + 2 {
			var from []networkingv1.NetworkPolicyPeer
			for j := range 100 {
				from = append(from, networkingv1.NetworkPolicyPeer{NamespaceSelector: &metav1.LabelSelector{}, PodSelector: plantest.Selector("app", fmt.Sprint(i, "-", j))})
			}
			plantest.Create(c, &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprint("p-", i)},
				Spec: networkingv1.NetworkPolicySpec{Ingress: []networkingv1.NetworkPolicyIngressRule{{From: from}}}})
		}
		c.Settle(Plan)
		if n := len(plantest.All[*discoveryv1.EndpointSlice](c, res.EndpointSlices, "default")); n != maxCrossNamespacePeers {
			t.Errorf("%d slices, want %d", n, maxCrossNamespacePeers)
		}
		if events := plantest.All[*corev1.Event](c, res.Events, "default"); len(events) != 1 || events[0].Reason != "TooManySelectors" {
			t.Errorf("events %+v", events)
		}
	})
}
