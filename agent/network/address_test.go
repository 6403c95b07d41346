package network

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// TestNodeAddressChanges: pods and Services go on at a node's new address, and its ports
// answer there.
func TestNodeAddressChanges(t *testing.T) {
	p := newPair(t)
	p.set(service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7"),
		Ports: []service.Port{{Name: "web", Protocol: unix.IPPROTO_TCP, Port: 80, NodePort: 30080}}}, map[string]string{p.atB: "b"})
	p.sync(t)
	h, err := netlink.NewHandleAt(p.nsA, unix.NETLINK_ROUTE)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	link, err := h.LinkByName("cable")
	if err != nil {
		t.Fatal(err)
	}
	address := func(text string) *netlink.Addr {
		a, err := netlink.ParseAddr(text)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	if err := errors.Join(h.AddrDel(link, address("192.0.2.1/24")), h.AddrAdd(link, address("192.0.2.7/24"))); err != nil {
		t.Fatal(err)
	}
	// The nodes learn of it from the Node, which the agent writes.
	if err := errors.Join(
		p.a.SyncRoutes(t.Context(), []NodeRoute{{PodCIDR: netip.MustParsePrefix("10.42.2.0/24"), NodeIP: ipOf("192.0.2.2")}}),
		p.b.SyncRoutes(t.Context(), []NodeRoute{{PodCIDR: netip.MustParsePrefix("10.42.1.0/24"), NodeIP: ipOf("192.0.2.7")}})); err != nil {
		t.Fatal(err)
	}
	p.sync(t)
	for _, to := range []string{p.atB, "10.43.0.7:80"} {
		if got, err := ask(t, p.podA, to); err != nil || got != p.ipA.String() {
			t.Errorf("a pod at %s is seen as %q: %v", to, got, err)
		}
	}
	if got, err := ask(t, p.podB, p.atA); err != nil || got != p.ipB.String() {
		t.Errorf("a pod of the other node is seen as %q: %v", got, err)
	}
	if got, err := ask(t, p.nsB, "192.0.2.7:30080"); err != nil || got != "192.0.2.7" {
		t.Errorf("the endpoint of the node port saw %q: %v", got, err)
	}
}

// TestNoDefaultRoute: a node without one leads to pods and Services, and tells pods at once
// that it leads nowhere else.
func TestNoDefaultRoute(t *testing.T) {
	p := newPair(t) // neither node has one
	p.set(service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7")}, map[string]string{p.atB: "b"})
	p.sync(t)
	for want, from := range map[string]netns.NsHandle{p.ipA.String(): p.podA, "192.0.2.1": p.nsA} {
		if got, err := ask(t, from, "10.43.0.7:80"); err != nil || got != want {
			t.Errorf("the endpoint saw %q, want %q: %v", got, want, err)
		}
	}
	if _, err := ask(t, p.podA, "198.51.100.1:80"); !errors.Is(err, unix.ENETUNREACH) && !errors.Is(err, unix.EHOSTUNREACH) {
		t.Errorf("a pod that calls somebody outside is told %v", err)
	}
}
