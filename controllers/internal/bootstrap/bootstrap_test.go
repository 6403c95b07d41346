package bootstrap

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/service"
)

func TestBootstrap(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		planner := plantest.Gathering(serverInfo{servers: []string{"192.0.2.1:9876", "192.0.2.2:9876"}}, Plan)
		c.Settle(planner)
		for _, name := range resource.SystemNamespaces() {
			if !c.Exists(plantest.Namespace(name)) {
				t.Errorf("namespace %s is missing", name)
			}
			if !c.Exists(&corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: name, Name: "default"}}) {
				t.Errorf("service account of %s is missing", name)
			}
		}
		svc := plantest.Read(c, &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "kubernetes"}})
		if svc.Spec.ClusterIP != "10.43.0.1" || c.Store.View().Get(resource.ClusterIPKey("10.43.0.1")) == nil {
			t.Errorf("cluster IP %q", svc.Spec.ClusterIP)
		}
		s := c.EndpointSlices("kubernetes")
		if len(s) != 1 || s[0].Name != "kubernetes" || len(s[0].Endpoints) != 2 || *s[0].Ports[0].Port != 9876 {
			t.Fatalf("slices %+v", s)
		}
		c.Settle(service.Plan)
		c.Settle(garbage.Plan)
		if !c.Exists(svc) || len(c.EndpointSlices("kubernetes")) != 1 || c.Store.View().Get(resource.ClusterIPKey("10.43.0.1")) == nil {
			t.Error("other controllers took it apart")
		}
		moved := plantest.Gathering(serverInfo{servers: []string{"192.0.2.3:9876", "192.0.2.4:9999", "not an address"}}, Plan)
		c.Settle(moved)
		if s := c.EndpointSlices("kubernetes"); len(s) != 2 || s[0].Endpoints[0].Addresses[0] != "192.0.2.3" {
			t.Errorf("after a move %+v", s)
		}
		c.Settle(planner)
		if s := c.EndpointSlices("kubernetes"); len(s) != 1 {
			t.Errorf("%d slices after moving back", len(s))
		}
	})
}

func TestUnfitServerIsNoReadyEndpoint(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		const a, b, other = "192.0.2.1:9876", "192.0.2.2:9876", "192.0.2.3:9999"
		for _, state := range []struct {
			unfit []string
			want  string
		}{
			{nil, "192.0.2.1 true, 192.0.2.2 true, 192.0.2.3 true, "},
			{[]string{a}, "192.0.2.1 false, 192.0.2.2 true, 192.0.2.3 true, "},
			{[]string{a, b}, "192.0.2.1 false, 192.0.2.2 false, 192.0.2.3 true, "},
			{[]string{a, b, other}, "192.0.2.1 true, 192.0.2.2 true, 192.0.2.3 true, "}, // they can tell what is wrong
			{[]string{other}, "192.0.2.1 true, 192.0.2.2 true, 192.0.2.3 false, "},
		} {
			c.Settle(plantest.Gathering(serverInfo{servers: []string{a, b, other}, unfit: state.unfit}, Plan))
			got := ""
			for _, s := range c.EndpointSlices("kubernetes") {
				for _, e := range s.Endpoints {
					got += fmt.Sprintf("%s %v, ", e.Addresses[0], *e.Conditions.Ready)
				}
			}
			if got != state.want {
				t.Errorf("without %v: %s, want %s", state.unfit, got, state.want)
			}
		}
	})
}

func TestServiceNetworkIsKept(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		early := plantest.Service("early", intstr.FromInt32(53)) // from a version that kept no address for the DNS
		early.Spec.ClusterIP, early.Spec.ClusterIPs = "10.43.0.10", []string{"10.43.0.10"}
		plantest.Create(c, early)
		c.Settle(service.Plan)
		c.Settle(Plan)
		cidr := plantest.Read(c, &networkingv1.ServiceCIDR{ObjectMeta: metav1.ObjectMeta{Name: "kubernetes"}})
		if !slices.Equal(cidr.Spec.CIDRs, []string{"10.43.0.0/16"}) {
			t.Errorf("service CIDR %v", cidr.Spec)
		}
		dns := plantest.Read(c, &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "kube-dns"}})
		if dns.Spec.ClusterIP != "10.43.0.11" || dns.Labels["shepherd.io/served-by"] != "node" || len(dns.Spec.Selector) > 0 || len(dns.Spec.Ports) != 2 {
			t.Errorf("DNS service %+v", dns)
		}
		if errs := resource.ForObject(dns).Validate(dns); len(errs) > 0 {
			t.Errorf("DNS service: %v", errs)
		}
		if held := c.Store.View().Get(resource.ClusterIPKey("10.43.0.11")); held == nil || held.UID != string(dns.UID) {
			t.Errorf("reservation %+v", held)
		}

		plantest.Remove(c, early)
		c.Settle(garbage.Plan)
		plantest.Remove(c, dns)
		c.Settle(garbage.Plan)
		c.Config.ServiceCIDR = netip.MustParsePrefix("10.44.0.0/16")
		c.PlanWithProblems(Plan)
		if cidr = plantest.Read(c, cidr); !slices.Equal(cidr.Spec.CIDRs, []string{"10.43.0.0/16"}) {
			t.Errorf("service CIDR %v after a change of the setting", cidr.Spec)
		}
		if dns = plantest.Read(c, dns); dns.Spec.ClusterIP != "10.43.0.10" {
			t.Errorf("DNS service at %s", dns.Spec.ClusterIP)
		}
	})
}

func TestExtensionAuthFollowsARenewal(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		config := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: extensionAuth}}
		for _, ca := range []string{"first", "renewed"} {
			c.Settle(plantest.Gathering(serverInfo{clientCA: ca, frontProxyCA: "front"}, Plan))
			if got := plantest.Read(c, config).Data["client-ca-file"]; got != ca {
				t.Errorf("the clients' CA is %q, want %q", got, ca)
			}
		}
	})
}

func TestExtensionAuthIsRestored(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		planner := plantest.Gathering(serverInfo{frontProxyCA: "front"}, Plan)
		c.Settle(planner)
		config := plantest.Read(c, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: extensionAuth}})
		role := plantest.Read(c, &rbacv1.Role{ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: extensionAuthReader}})
		plantest.Edit(c, config, func(m *corev1.ConfigMap) { m.Data["requestheader-client-ca-file"] += " and mine" })
		plantest.Edit(c, role, func(r *rbacv1.Role) { r.Rules = nil })
		c.Settle(planner)
		if ca, rules := plantest.Read(c, config).Data["requestheader-client-ca-file"], plantest.Read(c, role).Rules; ca != "front" || len(rules) == 0 {
			t.Errorf("CA %q, rules %v", ca, rules)
		}
	})
}
