package service

import (
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestAPIAtVIP(t *testing.T) {
	vip := netip.MustParseAddrPort("192.0.2.50:9876")
	front := FrontAt(vip.Addr(), unix.IPPROTO_TCP, vip.Port())
	a, b, c := Target{IP: ip("192.0.2.1"), Port: 9876}, Target{IP: ip("192.0.2.2"), Port: 9876}, Target{IP: ip("192.0.2.3"), Port: 9876}
	for name, test := range map[string]struct {
		own        netip.Addr
		ready      []Target
		dead       map[Target]bool
		wantTarget []Target
	}{
		"its own server":      {a.IP, []Target{a, b, c}, nil, []Target{a}},
		"its server is dead":  {a.IP, []Target{a, b, c}, map[Target]bool{a: true}, []Target{b, c}},
		"its server is unfit": {a.IP, []Target{b, c}, nil, []Target{b, c}},
		"a worker":            {ip("192.0.2.4"), []Target{a, b, c}, map[Target]bool{c: true}, []Target{a, b}},
		"servers without IPs": {a.IP, nil, nil, nil},
	} {
		state := NewState()
		api, ingress := Name{"default", "kubernetes"}, Name{wire.IngressNamespace, wire.IngressService}
		state.SetService(api, &Service{Name: api, ClusterIP: ip("10.43.0.1"), Ports: []Port{{Protocol: unix.IPPROTO_TCP, Port: 443}}})
		state.SetService(ingress, &Service{Name: ingress, ClusterIP: ip("10.43.0.9"), Served: true, API: vip})
		slice := &Slice{Name: api, Service: api.Name, Ports: []Port{{Protocol: unix.IPPROTO_TCP, Port: 9876}}}
		for _, server := range test.ready {
			slice.Endpoints = append(slice.Endpoints, Endpoint{IP: server.IP, Ready: true})
		}
		state.SetSlice(api, slice)
		if test.ready != nil {
			thief := Name{"d", "thief"}
			state.SetService(thief, &Service{Name: thief, ClusterIP: ip("10.43.0.7"), External: []netip.Addr{vip.Addr()}, Ports: []Port{{Protocol: unix.IPPROTO_TCP, Port: 9876}}})
		}
		plan := Make(state, &Node{Name: "n", Addresses: []netip.Addr{test.own}, Dead: test.dead})
		var got []Target
		for _, e := range plan.endpoints(front) {
			got = append(got, plan.targetOf(&e))
		}
		slices.SortFunc(got, Target.Compare)
		if got = slices.Compact(got); !slices.Equal(got, test.wantTarget) || plan.Has(front) != (got != nil) {
			t.Errorf("%s: the VIP leads to %v (frontend: %v), want %v", name, got, plan.Has(front), test.wantTarget)
		}
	}
}
