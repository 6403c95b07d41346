package network

import (
	"errors"
	"net/netip"
	"path/filepath"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// known is Services that a test changes.
type known struct {
	*service.State
	version uint64
	within  netip.Prefix
	lost    map[string]bool
}

func newKnown() *known {
	return &known{State: service.NewState(), version: 1, within: netip.MustParsePrefix("10.43.0.0/16")}
}

func (k *known) Plan(node *service.Node, since uint64) (*service.Plan, uint64) {
	if since == k.version {
		return nil, since
	}
	node.Lost = k.lost
	return service.Make(k.State, node), k.version
}

func (k *known) Range() netip.Prefix { return k.within }

// set makes a Service with one TCP port 80 that leads to HOST:PORT addresses.
func (k *known) set(s service.Service, endpoints map[string]string) {
	k.version++
	s.Namespace = "default"
	if s.Ports == nil {
		s.Ports = []service.Port{{Name: "web", Protocol: unix.IPPROTO_TCP, Port: 80}}
	}
	k.SetService(s.Name, &s)
	k.TakeSlices(withoutSlices(k.State, s.Name))
	for at, node := range endpoints {
		a := netip.MustParseAddrPort(at)
		k.SetSlice(service.Name{Namespace: "default", Name: s.Name.Name + at}, &service.Slice{
			Name: service.Name{Namespace: "default", Name: s.Name.Name + at}, Service: s.Name.Name,
			Ports:     []service.Port{{Name: s.Ports[0].Name, Protocol: s.Ports[0].Protocol, Port: a.Port()}},
			Endpoints: []service.Endpoint{{IP: a.Addr(), Node: node, Ready: true}},
		})
	}
}

func withoutSlices(st *service.State, _ service.Name) *service.State { return service.NewState() }

// pair is two nodes on one cable, each with a pod.
type pair struct {
	a, b       *Manager
	nsA, nsB   netns.NsHandle
	podA, podB netns.NsHandle
	street     netns.NsHandle // a client outside, beside node a
	ipA, ipB   netip.Addr
	atA, atB   string // servers in the pods, which answer with who asked
	*known
}

func newPair(t *testing.T) *pair {
	t.Helper()
	p := &pair{known: newKnown()}
	p.a, p.nsA = newNode(t, "a")
	p.b, p.nsB = newNode(t, "b")
	join(t, p.nsA, p.nsB, "192.0.2.1/24", "192.0.2.2/24")
	p.street = outside(t, p.nsA)
	cidrA, cidrB := netip.MustParsePrefix("10.42.1.0/24"), netip.MustParsePrefix("10.42.2.0/24")
	if err := errors.Join(p.a.Configure(cidrA), p.b.Configure(cidrB),
		p.a.SyncRoutes(t.Context(), []NodeRoute{{PodCIDR: cidrB, NodeIP: ipOf("192.0.2.2")}}),
		p.b.SyncRoutes(t.Context(), []NodeRoute{{PodCIDR: cidrA, NodeIP: ipOf("192.0.2.1")}})); err != nil {
		t.Fatal(err)
	}
	p.a.UseServices(p.known)
	p.b.UseServices(p.known)
	p.podA, p.ipA = addPod(t, p.a, "pod-a")
	p.podB, p.ipB = addPod(t, p.b, "pod-b")
	p.atA = serve(t, filepath.Join(p.a.cfg.RunDir, "netns", "pod-a"), p.ipA)
	p.atB = serve(t, filepath.Join(p.b.cfg.RunDir, "netns", "pod-b"), p.ipB)
	p.sync(t)
	return p
}

func addPod(t *testing.T, m *Manager, uid string) (netns.NsHandle, netip.Addr) {
	t.Helper()
	path, ip := mustAdd(t, m, uid)
	ns, err := netns.GetFromPath(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ns.Close() })
	return ns, ip
}

func (p *pair) sync(t *testing.T) {
	t.Helper()
	if err := errors.Join(p.a.SyncRules(t.Context()), p.b.SyncRules(t.Context())); err != nil {
		t.Fatal(err)
	}
}

// outside makes a machine beside node a that knows no pod.
func outside(t *testing.T, node netns.NsHandle) netns.NsHandle {
	t.Helper()
	_, ns := newNode(t, "outside")
	joinBy(t, "street", node, ns, "203.0.113.1/24", "203.0.113.9/24")
	h, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	if err := h.RouteAdd(&netlink.Route{Dst: prefixNet(netip.MustParsePrefix("0.0.0.0/0")), Gw: []byte{203, 0, 113, 1}}); err != nil {
		t.Fatal(err)
	}
	return ns
}

func TestServiceReachesPods(t *testing.T) {
	p := newPair(t)
	street := p.street
	web := service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7"),
		Ports: []service.Port{{Name: "web", Protocol: unix.IPPROTO_TCP, Port: 80, NodePort: 30080}}}
	const cluster, port = "10.43.0.7:80", "192.0.2.1:30080"
	see := func(who string, from netns.NsHandle, to, want string) {
		t.Helper()
		if got, err := ask(t, from, to); err != nil || got != want {
			t.Errorf("%s: the endpoint saw %q, want %q: %v", who, got, want, err)
		}
	}
	p.set(web, map[string]string{p.atB: "b"})
	p.sync(t)
	see("a pod of another node", p.podA, cluster, p.ipA.String())
	see("the pod itself", p.podB, cluster, gateway.String())
	see("a process of another node", p.nsA, cluster, "192.0.2.1")
	see("a process of the same node", p.nsB, cluster, "192.0.2.2")
	see("a client outside by a node port", street, port, "192.0.2.1")
	see("a client outside by the node's other address", street, "203.0.113.1:30080", "192.0.2.1")

	p.set(web, map[string]string{p.atA: "a"})
	p.sync(t)
	see("a client outside, the endpoint is on that node", street, port, "203.0.113.9")

	p.set(web, nil)
	p.sync(t)
	for who, from := range map[string]netns.NsHandle{"a pod": p.podA, "a process of the node": p.nsA, "a client outside": street} {
		for _, to := range []string{cluster, port, "10.43.0.7:81", "10.43.9.9:80"} {
			if to[:5] == "10.43" && from == street || to == port && from == p.podA {
				continue
			}
			if _, err := ask(t, from, to); !errors.Is(err, unix.ECONNREFUSED) {
				t.Errorf("%s at %s, where nobody is: %v", who, to, err)
			}
		}
	}
}
