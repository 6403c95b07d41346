package loadbalancer

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire/lbstatus"
)

func TestMetalLBAnnotationsAskForAnAddress(t *testing.T) {
	for _, c := range []struct{ service, prefix, value, wantIP, wantProblem string }{
		{"a 80", "metallb.io", "10.0.0.52", "10.0.0.52", ""},
		{"a 80", "metallb.universe.tf", "fd00::1, 10.0.0.52", "10.0.0.52", ""},
		{"a 80 asks=10.0.0.51", "metallb.io", "10.0.0.52", "10.0.0.51", ""},
		{"a 80 has=10.0.0.50", "metallb.io", "10.9.9.9", "10.0.0.50", "is outside"},
		{"a 80", "metallb.io", "10.0.0", "invalid IP", "not an IPv4 address"},
	} {
		all := parseBalancers([]string{c.service})
		b := all[0]
		b.service.Annotations = map[string]string{c.prefix + "/loadBalancerIPs": c.value}
		assignAddresses(all, ranges(t, "10.0.0.50-10.0.0.52"), map[netip.Addr]bool{})
		if b.ip.String() != c.wantIP || !strings.Contains(b.problem, c.wantProblem) || c.wantProblem == "" && b.problem != "" {
			t.Errorf("%+v: got %v, %q", c, b.ip, b.problem)
		}
	}
}

func TestAnnotationsOfKubeVIPAndCilium(t *testing.T) {
	for _, name := range []string{"kube-vip.io/loadbalancerIPs", "lbipam.cilium.io/ips", "io.cilium/lb-ipam-ips"} {
		for _, c := range []struct{ service, before, value, wantIP, wantProblem string }{
			{"a 80", "10.0.0.52", "10.0.0.52", "10.0.0.52", ""},
			{"a 80", "0.0.0.0", "0.0.0.0", "10.0.0.50", ""},
			{"a 80 has=10.0.0.52", "10.0.0.52", "10.0.0.52", "10.0.0.52", ""},
			{"a 80 has=10.0.0.50", "10.0.0.52", "10.0.0.52", "10.0.0.50", "keeps the address"}, // as after the upgrade
			{"a 80 has=10.0.0.50 asks=10.0.0.52", "10.0.0.52", "10.0.0.52", "10.0.0.52", ""},   // the warning's remedy
			{"a 80 has=10.0.0.50", "10.0.0.50", "10.0.0.52", "10.0.0.52", ""},
			{"a 80 has=10.0.0.50", "", "10.0.0.52", "10.0.0.52", ""},
		} {
			all := parseBalancers([]string{c.service})
			b := all[0]
			old := b.service.DeepCopy()
			old.Annotations = map[string]string{name: c.before}
			b.service.Annotations = map[string]string{name: c.value}
			lbstatus.MarkChangedRequest(b.service, old)
			assignAddresses(all, ranges(t, "10.0.0.50-10.0.0.52"), map[netip.Addr]bool{})
			if b.ip.String() != c.wantIP || !strings.Contains(b.problem, c.wantProblem) || (c.wantProblem == "" && b.problem != "") {
				t.Errorf("%s %+v: got %v, %q", name, c, b.ip, b.problem)
			}
		}
	}
}
