package network

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// restart gives node a another agent.
func (p *pair) restart(t *testing.T, s Services) {
	t.Helper()
	if err := p.a.Close(); err != nil {
		t.Fatal(err)
	}
	next := reopen(t, p.a.cfg.RunDir, "a", p.nsA)
	t.Cleanup(func() {
		if next.v4.table != nil {
			if err := next.v4.table.Close(); err != nil {
				t.Error(err)
			}
		}
	})
	next.UseServices(s)
	if err := errors.Join(next.Configure(netip.MustParsePrefix("10.42.1.0/24")),
		next.SyncRoutes(t.Context(), []NodeRoute{{PodCIDR: netip.MustParsePrefix("10.42.2.0/24"), NodeIP: ipOf("192.0.2.2")}}),
		next.SyncRules(t.Context())); err != nil {
		t.Fatal(err)
	}
	p.a = next
}

// unknown is Services of which nobody has told anything yet.
type unknown struct{}

func (unknown) Plan(*service.Node, uint64) (*service.Plan, uint64) { return nil, 0 }
func (unknown) Range() netip.Prefix                                { return netip.Prefix{} }

// TestAgentReturnsToAnotherWorld: while it is away everything goes on, and until the next
// one knows better. Then nothing is left of what has gone.
func TestAgentReturnsToAnotherWorld(t *testing.T) {
	p := newPair(t)
	atA, atB := netip.AddrPortFrom(p.ipA, 81).String(), netip.AddrPortFrom(p.ipB, 81).String()
	serveAt(t, p.podA, atA, "a")
	serveAt(t, p.podB, atB, "b")
	says := func(when, want string) {
		t.Helper()
		if got, err := ask(t, p.podA, "10.43.0.7:80"); err != nil || got != want {
			t.Errorf("%s: %q answers, want %q: %v", when, got, want, err)
		}
	}
	old := service.Service{Name: service.Name{Namespace: "default", Name: "old"}, ClusterIP: ipOf("10.43.0.7"),
		Ports: []service.Port{{Name: "web", Protocol: unix.IPPROTO_TCP, Port: 80, NodePort: 30080}}}
	p.set(old, map[string]string{atB: "b"})
	p.sync(t)
	if err := p.a.v4.table.Close(); err != nil {
		t.Fatal(err)
	}
	says("without an agent", "b")

	// Another Service has the address by now.
	p.SetService(old.Name, nil)
	p.set(service.Service{Name: service.Name{Namespace: "default", Name: "new"}, ClusterIP: old.ClusterIP}, map[string]string{atA: "a"})
	p.restart(t, unknown{})
	says("with an agent that knows nothing yet", "b")
	p.restart(t, p.known)
	says("with one that knows", "a")
	if _, err := ask(t, p.street, "203.0.113.1:30080"); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("at the node port of a Service that is gone: %v", err)
	}
}

// TestRestartMovesNobody who sends over UDP to an endpoint that lives.
func TestRestartMovesNobody(t *testing.T) {
	p := newPair(t)
	atA, atB := netip.AddrPortFrom(p.ipA, 5353).String(), netip.AddrPortFrom(p.ipB, 5353).String()
	echo(t, p.podA, atA)
	echo(t, p.podB, atB)
	p.set(service.Service{Name: service.Name{Namespace: "default", Name: "dns"}, ClusterIP: ipOf("10.43.0.8"),
		Ports: []service.Port{{Name: "dns", Protocol: unix.IPPROTO_UDP, Port: 53}}}, map[string]string{atA: "a", atB: "b"})
	p.sync(t)
	clients := map[talker]string{}
	for range 10 {
		c := talk(t, p.podA, "10.43.0.8:53")
		clients[c] = c.answerer(t)
	}
	p.restart(t, p.known)
	for c, before := range clients {
		if now := c.answerer(t); now != before {
			t.Errorf("%s answers after %s", now, before)
		}
	}
}

// TestIdleConnectionLasts longer than an hour: so long the nodes keep it on both sides.
func TestIdleConnectionLasts(t *testing.T) {
	p := newPair(t)
	at := netip.AddrPortFrom(p.ipB, 81)
	parrot(t, p.podB, at.String())
	p.set(service.Service{Name: service.Name{Namespace: "default", Name: "db"}, ClusterIP: ipOf("10.43.0.7")}, map[string]string{at.String(): "b"})
	p.sync(t)
	goesOn(t, dial(t, p.podA, "10.43.0.7:80")) // then both nodes know that it is open
	for node, f := range map[*Manager]service.Front{
		p.a: {IP: ipOf("10.43.0.7"), Protocol: unix.IPPROTO_TCP, Port: 80},
		p.b: {IP: at.Addr(), Protocol: unix.IPPROTO_TCP, Port: at.Port()},
	} {
		c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: node.nodeFD()})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		var left []uint32 // seconds
		if err := listFlows(c, unix.AF_INET, filterFor(f), func(data []byte) {
			attributes(data, func(kind uint16, value, _ []byte) {
				if kind == flowTimeout {
					left = append(left, binary.BigEndian.Uint32(value))
				}
			})
		}); err != nil {
			t.Fatal(err)
		}
		if len(left) != 1 || left[0] <= 3600 {
			t.Errorf("node %s forgets the connection after %v s without a packet", node.cfg.NodeName, left)
		}
	}
}

// earlierTable is what agents have written that knew no Services.
func earlierTable(own netip.Prefix) *nft.Table {
	r := planRules(own, nil, nil, false)
	address := []nft.Type{nft.Address}
	return &nft.Table{
		Sets: []nft.Set{{Name: "pods", Key: address, Interval: true, Elements: service.Intervals(nft.IPv4, r.pods)}, {Name: "exempt", Key: address, Interval: true, Elements: service.Intervals(nft.IPv4, r.exempt)}},
		Chains: []nft.Chain{
			{Name: "postrouting", Hook: &nft.Hook{Type: "nat", Number: unix.NF_INET_POST_ROUTING, Priority: afterRouting}, Rules: []nft.Rule{
				append(append(addressIn(sourceAt, own), r.notIn(destinationAt, "exempt")...), &expr.Masq{FullyRandom: true})}},
			{Name: "forward", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_FORWARD}, Rules: []nft.Rule{
				append(append(r.notIn(sourceAt, "pods"), r.notIn(destinationAt, "pods")...), &expr.Verdict{Kind: expr.VerdictDrop})}},
		},
	}
}

// TestUpgradeFromBeforeServices: the pods of an agent that knew none keep their addresses
// and their connections, and reach Services from then on.
func TestUpgradeFromBeforeServices(t *testing.T) {
	p := newPair(t)
	own := netip.MustParsePrefix("10.42.1.0/24")
	if err := p.a.v4.table.Remove(); err != nil {
		t.Fatal(err)
	}
	earlier := nft.NewPlainWriter(tableName, int(p.nsA))
	if _, err := earlier.Sync(earlierTable(own)); err != nil {
		t.Fatal(err)
	}
	if err := earlier.Close(); err != nil {
		t.Fatal(err)
	}
	record := filepath.Join(p.a.cfg.RunDir, "network", "pod-a.json")
	if err := os.WriteFile(record, []byte(`{"version":1,"uid":"pod-a","ip":"`+p.ipA.String()+`"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	parrot(t, p.street, "203.0.113.9:81")
	c := dial(t, p.podA, "203.0.113.9:81")

	p.set(service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7")}, map[string]string{p.atB: "b"})
	p.restart(t, p.known)
	goesOn(t, c)
	if _, ip := mustAdd(t, p.a, "pod-a"); ip != p.ipA {
		t.Errorf("the pod has %s now, and had %s", ip, p.ipA)
	}
	if got, err := ask(t, p.podA, "10.43.0.7:80"); err != nil || got != p.ipA.String() {
		t.Errorf("a Service sees the pod as %q: %v", got, err)
	}
}
