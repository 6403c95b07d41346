package bootstrap

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/service"
)

func wantCIDRs(t *testing.T, c *plantest.Cluster, want, problem string) {
	t.Helper()
	c.PlanWithProblems(Plan)
	p, err := Plan(c.World())
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(c.World().CIDRs()); got != want || (problem == "") != (len(p.Problems) == 0) || !strings.Contains(fmt.Sprint(p.Problems), problem) {
		t.Errorf("%s with the problems %v, want %s and %q", got, p.Problems, want, problem)
	}
}

func TestClusterGainsAFamilyAndKeepsIt(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		const ipv4, dual = "{[10.42.0.0/16] [10.43.0.0/16]}", "{[10.42.0.0/16 fd00:1::/48] [10.43.0.0/16 fd00:2::/112]}"
		pods, services := netip.MustParsePrefix("fd00:1::/48"), netip.MustParsePrefix("fd00:2::/112")
		c.Settle(Plan)
		original := c.Config

		c.Config.ClusterCIDR, c.Config.ServiceCIDR = pods, services // the defaults of an IPv6 host
		wantCIDRs(t, c, ipv4, "restart it with --cluster-cidr 10.42.0.0/16 --service-cidr 10.43.0.0/16")

		c.Config = original
		c.Config.SecondaryClusterCIDR, c.Config.SecondaryServiceCIDR = pods, services
		wantCIDRs(t, c, dual, "")

		c.Config = original // a leader that was not restarted yet
		wantCIDRs(t, c, dual, "restart it with --cluster-cidr 10.42.0.0/16,fd00:1::/48")
	})
}

func TestEachFamilyHasItsSlices(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.Settle(Plan)
		web := plantest.Service("web", intstr.FromInt32(80))
		web.Spec.ClusterIP, web.Spec.IPFamilies = corev1.ClusterIPNone, []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol}
		web = plantest.Create(c, web)
		for name, ips := range map[string][]corev1.PodIP{"a": {{IP: "10.42.0.2"}}, "b": {{IP: "10.42.0.3"}, {IP: "fd00:1::3"}}} {
			plantest.Edit(c, plantest.Create(c, plantest.Pod(name, web.Spec.Selector)), func(p *corev1.Pod) { p.Status.PodIP, p.Status.PodIPs = ips[0].IP, ips })
		}
		want := func(want string) {
			t.Helper()
			c.Settle(service.Plan)
			got := map[string][]string{}
			for _, slice := range c.EndpointSlices("web") {
				for _, e := range slice.Endpoints {
					got[string(slice.AddressType)] = append(got[string(slice.AddressType)], e.Addresses...)
				}
			}
			if fmt.Sprint(got) != want {
				t.Errorf("got %v, want %s", got, want)
			}
		}
		want("map[IPv4:[10.42.0.2 10.42.0.3] IPv6:[fd00:1::3]]")
		plantest.Edit(c, web, func(s *corev1.Service) { s.Spec.IPFamilies = s.Spec.IPFamilies[:1] })
		want("map[IPv4:[10.42.0.2 10.42.0.3]]")
	})
}
