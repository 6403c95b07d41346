package network

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// routeTo is a node of a pair as the other one sees it in the API.
func routeTo(m *Manager) []NodeRoute {
	cidr := m.v4.ipam.network()
	return []NodeRoute{{Name: m.cfg.NodeName, PodCIDR: cidr, NodeIP: netip.AddrFrom4([4]byte{192, 0, 2, cidr.Addr().As4()[2]}),
		Tunnel: m.TunnelOffer(), Probes: true}}
}

func (p *pair) route(t *testing.T) error {
	defer p.sync(t)
	return errors.Join(p.a.SyncRoutes(t.Context(), routeTo(p.b)), p.b.SyncRoutes(t.Context(), routeTo(p.a)))
}

// probing syncs routes between nodes that know each other to answer probes.
func (p *pair) probing(t *testing.T) {
	t.Helper()
	if err := p.route(t); err != nil {
		t.Fatal(err)
	}
}

func probeOne(t *testing.T, m *Manager) PeerProbe {
	t.Helper()
	got, err := m.ProbePeers(t.Context())
	if err != nil || len(got) != 1 {
		t.Fatalf("probes %+v: %v", got, err)
	}
	return got[0]
}

// awaitProbe probes until the result is as wanted. A busy machine can miss the timeout of one round.
func awaitProbe(t *testing.T, m *Manager, what string, wanted func(PeerProbe) bool) {
	t.Helper()
	testenv.Eventually(t, what, func() error {
		if got := probeOne(t, m); !wanted(got) {
			return fmt.Errorf("got %+v", got)
		}
		return nil
	})
}

// dropOnCable silently drops matching packets as they arrive at a node, until it is undone.
func dropOnCable(t *testing.T, ns netns.NsHandle, match nft.Rule) (undo func() error) {
	t.Helper()
	w := nft.NewPlainWriter("switch", int(ns))
	t.Cleanup(func() { w.Close() })
	rule := append(append(linkIs(expr.MetaKeyIIFNAME, "cable"), match...), &expr.Verdict{Kind: expr.VerdictDrop})
	if _, err := w.Sync(&nft.Table{Chains: []nft.Chain{{Name: "in", Rules: []nft.Rule{rule},
		Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_PRE_ROUTING, Priority: -500}}}}); err != nil {
		t.Fatal(err)
	}
	return w.Remove
}

// settle does what both agents do until the pods reach each other by the wanted path.
func (p *pair) settle(t *testing.T, tunnel bool) {
	t.Helper()
	for end := time.Now().Add(2 * patience); ; {
		done := true
		for _, m := range []*Manager{p.a, p.b} {
			for _, peer := range m.peers.byCIDR {
				peer.due = time.Time{}
				if _, err := m.CheckPeers(t.Context()); err != nil {
					t.Fatal(err)
				}
				done = done && peer.last.Full && peer.last.Tunnel == tunnel
			}
		}
		if done {
			break
		}
		if err := p.route(t); time.Now().After(end) {
			t.Fatalf("%v: %+v, %+v", err, probeOne(t, p.a), probeOne(t, p.b))
		}
	}
	if got, err := ask(t, p.podA, p.atB); err != nil || got != p.ipA.String() {
		t.Fatalf("the other pod saw %q: %v", got, err)
	}
	if got, want := mtuOf(t, p.podA), map[bool]int{false: 1500, true: 1440}[tunnel]; got != want {
		t.Errorf("pod MTU %d, want %d", got, want)
	}
	if err := send(t, p.podA, p.b.netnsPath("pod-b"), p.ipB, 1e6); err != nil {
		t.Error(err)
	}
}

// TestTunnelInOneSubnet: by a setting on one node, and where the switch drops pod addresses.
//
//gate:optional scripts/tests/vm runs it on a kernel with WireGuard
func TestTunnelInOneSubnet(t *testing.T) {
	p := newPair(t)
	p.a.cfg.AlwaysTunnel = true
	if err := p.route(t); errors.Is(err, errNoWireGuard) {
		if connects(p.podA, p.atB) {
			t.Error("pod traffic is sent without the tunnel")
		}
		t.Skip("the kernel has no WireGuard; scripts/tests/vm runs this test in one that has")
	}
	closed := nft.NewPlainWriter("firewall", int(p.nsB))
	defer closed.Close()
	if _, err := closed.Sync(&nft.Table{Chains: []nft.Chain{{Name: "input", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_LOCAL_IN},
		Rules: []nft.Rule{{&expr.Verdict{Kind: expr.VerdictDrop}}}}}}); err != nil {
		t.Fatal(err)
	}
	openFirewall(t, p.b)
	if err := inNetNS(p.nsB, func() error { return writeSysctl("/proc/sys/net/ipv4/conf/all/rp_filter", "1") }); err != nil {
		t.Fatal(err)
	}
	p.settle(t, true)
	p.a.cfg.AlwaysTunnel = false
	p.settle(t, false)

	undo := dropOnCable(t, p.nsB, addressOutside(sourceAt, netip.MustParsePrefix("192.0.2.1/32")))
	p.settle(t, true)
	p.a.peers.set(nil) // as after a restart of the agent
	p.probing(t)
	p.probing(t)
	awaitProbe(t, p.a, "after a restart", func(got PeerProbe) bool { return got.Tunnel && got.Full })
	if err := undo(); err != nil {
		t.Fatal(err)
	}
	p.settle(t, false)
}

func TestProbeFindsSmallerPathMTU(t *testing.T) {
	p := newPair(t)
	p.probing(t)
	shell(t, p.nsB, "ip link set cable mtu 1400")
	awaitProbe(t, p.a, "the MTU is not named", func(got PeerProbe) bool {
		cause, remedy := got.Problem()
		return strings.Contains(cause, "1500 bytes") && strings.Contains(remedy, "--pod-mtu")
	})
	p.a.cfg.MTU = 1400
	p.probing(t)
	awaitProbe(t, p.a, "after the remedy", func(got PeerProbe) bool { return got.Full && mtuOf(t, p.podA) == 1400 })
}

func TestPeerVerdicts(t *testing.T) {
	healthy := PeerProbe{Supported: true, Host: true, Small: true, Full: true, direct: true}
	filtered, silent := PeerProbe{Supported: true, Host: true}, PeerProbe{Supported: true}
	for name, c := range map[string]struct {
		first, then             PeerProbe
		rounds                  int
		down, blocked, reported bool
	}{
		"one lost round":        {first: healthy, then: filtered, rounds: 1},
		"pod addresses dropped": {first: healthy, then: filtered, rounds: tunnelAfter, blocked: true},
		"and no tunnel":         {first: healthy, then: filtered, rounds: reportAfter, blocked: true, reported: true},
		"a node dies":           {first: healthy, then: silent, rounds: reportAfter},
		"cut off but Ready":     {first: healthy, then: silent, rounds: reportSilentAfter, reported: true},
		"NotReady":              {first: silent, then: silent, rounds: reportSilentAfter, down: true},
		"ICMP filtered":         {first: silent, then: silent, rounds: tunnelAfter, blocked: true},
		"an older agent":        {first: PeerProbe{Host: true}, then: PeerProbe{Host: true}, rounds: reportSilentAfter},
	} {
		var m Manager
		r := NodeRoute{Probes: c.first.Supported, Down: c.down}
		m.peers.set([]*path{{NodeRoute: r, onLink: true}})
		reroute := m.peers.record(time.Time{}, r.PodCIDR, c.first)
		for range c.rounds {
			reroute = m.peers.record(time.Time{}, r.PodCIDR, c.then)
		}
		if blocked := m.peers.blocked(r, false); blocked != c.blocked || reroute != c.blocked || (len(m.PeerProblems()) > 0) != c.reported {
			t.Errorf("%s: blocked %v, reroute %v, problems %+v", name, blocked, reroute, m.PeerProblems())
		}
		if m.peers.record(time.Time{}, r.PodCIDR, healthy) != c.blocked || m.peers.blocked(r, true) || len(m.PeerProblems()) > 0 {
			t.Errorf("%s: it does not heal", name)
		}
	}
}
