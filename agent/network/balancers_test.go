package network

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// The node's own rules forward the VIP, and must not respond to its probe.
func TestProbeCrossesTheNetwork(t *testing.T) {
	p := newPair(t)
	vip := netip.MustParseAddrPort("192.0.2.50:80")
	web := service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7"), Balancers: []netip.Addr{vip.Addr()}}
	probe := func(from *Manager, timeout time.Duration) (bool, error) {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		return from.ProbeAddress(ctx, vip)
	}
	p.set(web, map[string]string{p.atA: "a"})
	p.sync(t)
	if responds, err := probe(p.a, 300*time.Millisecond); responds || err != nil {
		t.Errorf("no node has the VIP: responds %t, %v", responds, err)
	}
	b, err := p.b.handle()
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	lo, err := b.LinkByName("lo")
	if err == nil {
		err = b.AddrAdd(lo, &netlink.Addr{IPNet: hostNet(vip.Addr())})
	}
	if err != nil {
		t.Fatal(err)
	}
	p.set(web, map[string]string{"192.0.2.99:80": "gone"}) // an application that never responds
	p.sync(t)
	if responds, err := probe(p.a, time.Minute); !responds || err != nil {
		t.Errorf("node b has the VIP: responds %t, %v", responds, err)
	}
	if _, err := probe(p.b, time.Minute); !errors.Is(err, ErrNoProbe) {
		t.Errorf("probe of the node's own VIP: %v, want %v", err, ErrNoProbe)
	}
}

func TestBalancerAtNodeAddress(t *testing.T) {
	p := newPair(t)
	const address = "203.0.113.1:80" // of node a
	web := service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7"), AtNodes: true}
	wantRefused := func(why string) {
		t.Helper()
		p.sync(t)
		if _, err := ask(t, p.street, address); !errors.Is(err, unix.ECONNREFUSED) {
			t.Errorf("%s: %v, want a refusal", why, err)
		}
	}
	p.set(web, map[string]string{p.atB: "b"})
	wantRefused("the node has not opened the port")

	p.a.SetBalancers(map[service.Name][]service.Front{web.Name: {service.FrontAt(netip.MustParseAddrPort(address).Addr(), unix.IPPROTO_TCP, 80)}})
	p.sync(t)
	if _, err := ask(t, p.street, address); err != nil || !p.a.IsHostPort(80) {
		t.Errorf("an endpoint on another node: %v; the proxy leaves the port alone: %t", err, p.a.IsHostPort(80))
	}
	web.ExternalLocal = true
	p.set(web, map[string]string{p.atB: "b"})
	wantRefused("policy Local without a local endpoint")
	p.set(web, map[string]string{p.atA: "a"})
	p.sync(t)
	if client, err := ask(t, p.street, address); err != nil || !strings.Contains(client, "203.0.113.9") {
		t.Errorf("policy Local: the pod sees %q, %v, want the client's IP", client, err)
	}
	web.Callers = []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}
	p.set(web, map[string]string{p.atA: "a"})
	wantRefused("a client outside the source ranges")
}

func TestIPv6BalancerAndProbe(t *testing.T) {
	p := newPair6(t)
	own, vip := netip.MustParseAddrPort("[2001:db8::1]:80"), netip.MustParseAddrPort("[2001:db8::50]:80")
	web := service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP6: ipOf("fd43::7"), Balancers: []netip.Addr{vip.Addr()}, AtNodes: true}
	p.a.SetBalancers(map[service.Name][]service.Front{web.Name: {service.FrontAt(own.Addr(), unix.IPPROTO_TCP, own.Port())}})
	p.set(web, map[string]string{p.atA: "a"})
	p.sync(t)
	sees(t, "a client outside", p.street, own.String(), "2001:db8:1::2")

	p.set(web, map[string]string{p.atB: "b"})
	p.sync(t)
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if responds, err := p.b.ProbeAddress(ctx, vip); responds || err != nil {
		t.Errorf("no node has the VIP: responds %t, %v", responds, err)
	}
	p.set(web, map[string]string{"[2001:db8::99]:80": "gone"})
	p.sync(t)
	if responds, err := p.b.ProbeAddress(t.Context(), own); !responds || err != nil {
		t.Errorf("an address of node a: responds %t, %v", responds, err)
	}
}
