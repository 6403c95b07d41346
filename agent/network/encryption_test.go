package network

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// capture records the frames of one interface.
type capture struct{ fd int }

func newCapture(t *testing.T, ns netns.NsHandle, name string) capture {
	t.Helper()
	const allProtocols = unix.ETH_P_ALL << 8 // in network byte order
	var c capture
	check(t, inNetNS(ns, func() error {
		link, err := netlink.LinkByName(name)
		if err != nil {
			return err
		}
		if c.fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0); err != nil {
			return err
		}
		t.Cleanup(func() { unix.Close(c.fd) })
		return errors.Join(unix.SetsockoptInt(c.fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 16<<20),
			unix.Bind(c.fd, &unix.SockaddrLinklayer{Protocol: allProtocols, Ifindex: link.Attrs().Index}))
	}))
	return c
}

// take returns the packets since the last call.
func (c capture) take(t *testing.T) (packets [][]byte) {
	t.Helper()
	for buffer := make([]byte, 1<<17); ; {
		n, err := unix.Read(c.fd, buffer)
		if errors.Is(err, unix.EAGAIN) {
			return packets
		}
		check(t, err)
		packets = append(packets, bytes.Clone(buffer[:n]))
	}
}

func isFragment(packet []byte) bool {
	const moreFragments = 0x20
	if packet[0]>>4 == 6 {
		return packet[6] == unix.IPPROTO_FRAGMENT
	}
	return packet[0]>>4 == 4 && packet[6]&moreFragments != 0
}

const cookie = "Cookie: session=4711\n"

// exchange sends full-size packets both ways, and returns the packets on the link.
func (c capture) exchange(t *testing.T, who string, s socketPair) [][]byte {
	t.Helper()
	text := bytes.Repeat([]byte(cookie), 500)
	c.take(t)
	for from, to := range map[net.Conn]net.Conn{s.client: s.server, s.server: s.client} {
		_, errWrite := from.Write(text)
		check(t, to.SetReadDeadline(time.Now().Add(patience)))
		if _, err := io.ReadFull(to, make([]byte, len(text))); err != nil || errWrite != nil {
			t.Fatalf("%s: %v", who, errors.Join(errWrite, err))
		}
	}
	packets := c.take(t)
	if captured := len(bytes.Join(packets, nil)); captured < 2*len(text) {
		t.Fatalf("%s: only %d bytes were captured", who, captured)
	}
	return packets
}

// wantOnLink looks for the text of each connection. Only a connection's first packets after a move may be fragments.
func (c capture) wantOnLink(t *testing.T, readable bool, connections map[string]socketPair) {
	t.Helper()
	for who, s := range connections {
		first, later := c.exchange(t, who, s), c.exchange(t, who, s)
		if found := bytes.Contains(bytes.Join(slices.Concat(first, later), nil), []byte(cookie)); found != readable {
			t.Errorf("%s: readable is %t, want %t", who, found, readable)
		}
		if slices.ContainsFunc(later, isFragment) {
			t.Errorf("%s: its packets are fragmented", who)
		}
	}
}

const tunnelIsSilent = noHandshake + "|no response from .*:9877 .*"

// publicLab runs the loops of two agents whose addresses are public.
type publicLab struct {
	*resetLab
	upgraded bool // both agents have the feature
}

func (l *publicLab) routesTo(m *Manager, ip string) []NodeRoute {
	var routes []NodeRoute
	for _, s := range m.configured() {
		r := NodeRoute{Name: m.cfg.NodeName, PodCIDR: s.ipam.network(), NodeIP: ipOf(ip), Tunnel: m.TunnelOffer(), Probes: true}
		r.Public, r.EncryptsPublic = true, l.upgraded
		routes = append(routes, r)
	}
	return routes
}

func (l *publicLab) route(t *testing.T) error {
	defer l.sync(t)
	return errors.Join(l.a.SyncRoutes(t.Context(), l.routesTo(l.b, l.nodeB)), l.b.SyncRoutes(t.Context(), l.routesTo(l.a, l.nodeA)))
}

// await syncs until all paths work, and are unencrypted for a reason that matches, or encrypted.
func (l *publicLab) await(t *testing.T, unencrypted string) {
	t.Helper()
	reason := regexp.MustCompile("^(" + unencrypted + ")$")
	testenv.Eventually(t, "the paths", func() error {
		errs := []error{l.route(t), l.route(t)} // the first time neither knows the other's key
		for _, m := range []*Manager{l.a, l.b} {
			probes, err := m.ProbePeers(t.Context())
			check(t, err)
			for _, p := range probes {
				if !p.Full || p.Tunnel != (unencrypted == "") || !reason.MatchString(p.Unencrypted) {
					errs = append(errs, fmt.Errorf("%+v", p))
				}
			}
		}
		return errors.Join(errs...)
	})
}

// filterReversePaths is as strict as Red Hat's sysctl and firewalld's rule for IPv6.
func (l *publicLab) filterReversePaths(t *testing.T) {
	for _, ns := range []netns.NsHandle{l.nsA, l.nsB} {
		check(t, inNetNS(ns, func() error { return writeSysctl("/proc/sys/net/ipv4/conf/all/rp_filter", "1") }))
		if l.ipA.Is6() {
			filterIPv6ReversePaths(t, ns)
		}
	}
}

func filterIPv6ReversePaths(t *testing.T, ns netns.NsHandle) {
	w := nft.NewPlainWriter("rpfilter", int(ns))
	t.Cleanup(func() { w.Close() })
	rule := append(protocolIs(unix.IPPROTO_TCP),
		&expr.Fib{Register: 8, FlagSADDR: true, FlagMARK: true, FlagIIF: true, ResultOIF: true}, equals(0, 0, 0, 0), dropPacket[0])
	hook := &nft.Hook{Type: "filter", Number: unix.NF_INET_PRE_ROUTING, Priority: 10}
	_, err := w.Sibling(nft.IPv6).Sync(&nft.Table{Chains: []nft.Chain{{Name: "in", Hook: hook, Rules: []nft.Rule{rule}}}})
	check(t, err)
}

// blockTunnel drops WireGuard's packets at node b, as a provider's firewall does.
func (l *publicLab) blockTunnel(t *testing.T) (undo func() error) {
	w := nft.NewPlainWriter("provider", int(l.nsB))
	t.Cleanup(func() { w.Close() })
	if l.ipA.Is6() {
		w = w.Sibling(nft.IPv6)
	}
	rule := slices.Concat(protocolIs(unix.IPPROTO_UDP), nft.Rule{portTo(8, destinationPortAt), equalsPort(tunnelPort)}, dropPacket)
	hook := &nft.Hook{Type: "filter", Number: unix.NF_INET_PRE_ROUTING, Priority: -500}
	_, err := w.Sync(&nft.Table{Chains: []nft.Chain{{Name: "in", Hook: hook, Rules: []nft.Rule{rule}}}})
	check(t, err)
	return w.Remove
}

// connector returns a function that opens connections which must be encrypted, and some that have a node's address.
func (l *publicLab) connector(t *testing.T) func() (ofPods, ofNodes map[string]socketPair) {
	db, copyAt := netip.AddrPortFrom(l.ipB, 5432).String(), net.JoinHostPort(l.nodeB, "29007")
	toPod, toCopy := listenAt(t, l.podB, db), listenAt(t, l.nsB, copyAt)
	l.set(dbService(), map[string]string{db: "b"})
	l.sync(t)
	clusterIP := net.JoinHostPort(l.clusterIP, "80")
	return func() (ofPods, ofNodes map[string]socketPair) {
		ofPods = map[string]socketPair{"a pod": toPod(l.podA, db), "a pod by the Service": toPod(l.podA, clusterIP),
			"DRBD": toCopy(l.nsA, copyAt)}
		ofNodes = map[string]socketPair{"a node": toPod(l.nsA, db), "a node by the Service": toPod(l.nsA, clusterIP),
			"a visitor by the node port": toPod(l.street, net.JoinHostPort(l.nodeA, "30080")),
			"a visitor by the VIP":       toPod(l.street, net.JoinHostPort(l.vip, "80"))}
		return ofPods, ofNodes
	}
}

func hasWireGuard(t *testing.T) bool {
	_, ns := newNode(t, "trial")
	err := inNetNS(ns, func() error { return netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: netlink.LinkAttrs{Name: "trial"}}) })
	if !errors.Is(err, unix.EOPNOTSUPP) {
		check(t, err)
	}
	return err == nil
}

func needWireGuard(t *testing.T) {
	if !hasWireGuard(t) {
		t.Skip("the kernel has no WireGuard; scripts/tests/vm runs this test in one that has")
	}
}

// TestPublicNodesStayDirectWithoutATunnel: beside an older agent, and then without the module or the port.
func TestPublicNodesStayDirectWithoutATunnel(t *testing.T) {
	reason := errNoWireGuard.Error()
	if hasWireGuard(t) {
		reason = tunnelIsSilent
	}
	l := &publicLab{resetLab: &resetLab{newPair(t), "10.43.0.7", "192.0.2.1", "192.0.2.2", "198.51.100.1"}}
	l.blockTunnel(t)
	l.await(t, olderAgent)
	ofPods, ofNodes := l.connector(t)()
	l.upgraded = true
	l.await(t, reason)
	link := newCapture(t, l.nsB, "cable")
	link.wantOnLink(t, true, ofPods)
	link.wantOnLink(t, true, ofNodes)
	if mtu := mtuOf(t, l.podA); mtu != 1500 {
		t.Errorf("the pod has the MTU %d", mtu)
	}
}

// TestPublicNodesMoveIntoTheTunnel follows open connections through an upgrade, and the way back.
//
//gate:optional scripts/tests/vm runs it on a kernel with WireGuard
func TestPublicNodesMoveIntoTheTunnel(t *testing.T) {
	needWireGuard(t)
	withAnOutsider(t, func(t *testing.T, o *outsiderLab) {
		l := &publicLab{resetLab: o.resetLab}
		l.filterReversePaths(t)
		unblock := l.blockTunnel(t)
		l.await(t, olderAgent)
		connect, link := l.connector(t), newCapture(t, l.nsB, "cable")
		oldOfPods, oldOfNodes := connect()
		l.upgraded = true
		l.await(t, tunnelIsSilent)
		link.wantOnLink(t, true, oldOfPods)

		check(t, unblock())
		testenv.Until(t, "the handshake", func() bool {
			reroute, err := l.a.CheckPeers(t.Context())
			check(t, err)
			return reroute
		})
		l.await(t, "")
		link.wantOnLink(t, false, oldOfPods)
		link.wantOnLink(t, true, oldOfNodes)
		ofPods, ofNodes := connect()
		link.wantOnLink(t, false, ofPods)
		link.wantOnLink(t, false, ofNodes)

		shell(t, l.nsB, fmt.Sprintf("ip route add %s via %s", o.streetIP, l.nodeA))
		dropped(t, "an outsider", l.street, l.atB)
		exempt := []netip.Prefix{netip.PrefixFrom(o.streetIP, o.streetIP.BitLen())}
		l.a.cfg.MasqueradeExempt, l.b.cfg.MasqueradeExempt = exempt, exempt
		l.sync(t)
		sees(t, "an exempt network", l.street, l.atB, o.streetIP)

		l.upgraded = false
		l.await(t, olderAgent)
		link.wantOnLink(t, true, oldOfPods)
		wantNoSteering(t, l.nsA)
	})
}

func wantNoSteering(t *testing.T, ns netns.NsHandle) {
	t.Helper()
	check(t, inNetNS(ns, func() error {
		rules, errRules := netlink.RuleList(netlink.FAMILY_ALL)
		for _, r := range rules {
			if r.Table >= tableTunnel {
				t.Errorf("%s is left", r)
			}
		}
		routes, errRoutes := netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{}, netlink.RT_FILTER_TABLE)
		for _, r := range routes {
			if r.Table >= tableTunnel {
				t.Errorf("the route %s is left", r)
			}
		}
		return errors.Join(errRules, errRoutes)
	}))
}

// TestEncryptionOutlastsABlockedPort: whoever drops the tunnel's packets gets nothing to read, even after a reboot.
//
//gate:optional scripts/tests/vm runs it on a kernel with WireGuard
func TestEncryptionOutlastsABlockedPort(t *testing.T) {
	needWireGuard(t)
	l := &publicLab{resetLab: &resetLab{newPair(t), "10.43.0.7", "192.0.2.1", "192.0.2.2", "198.51.100.1"}, upgraded: true}
	l.await(t, "")
	unblock := l.blockTunnel(t)
	check(t, l.a.removeSteering(), l.a.deleteLink(tunnelLink), l.a.v4.removeRoutes(), l.a.v4.writer().Remove())
	cidr := l.a.v4.ipam.network()
	l.a = reopen(t, l.a.cfg.RunDir, "a", l.nsA)
	l.a.UseServices(l.known)
	check(t, l.a.Configure(cidr), l.a.SyncRoutes(t.Context(), l.routesTo(l.b, l.nodeB)), l.a.SyncRules(t.Context()))

	link := newCapture(t, l.nsB, "cable")
	dropped(t, "a pod", l.podA, l.atB)
	dropped(t, "DRBD", l.nsA, net.JoinHostPort(l.nodeB, "29007"))
	for _, packet := range link.take(t) {
		if packet[0]>>4 == 4 && packet[9] == unix.IPPROTO_TCP {
			t.Fatalf("TCP on the link: %x", packet)
		}
	}
	if _, remedy := probeOne(t, l.a).Problem(); !strings.Contains(remedy, "UDP port 9877") {
		t.Errorf("the remedy is %q", remedy)
	}
	check(t, unblock())
	l.await(t, "")
}

// TestCopiesBehindRouters: their pods always use the tunnel, and DRBD only if an address is public.
//
//gate:optional scripts/tests/vm runs it on a kernel with WireGuard
func TestCopiesBehindRouters(t *testing.T) {
	needWireGuard(t)
	p := &pair{known: newKnown()}
	p.a, p.nsA = newNode(t, "a")
	p.b, p.nsB = newNode(t, "b")
	_, router := newNode(t, "router")
	behindRouter(t, router, p.nsA, p.nsB)
	check(t, p.a.Configure(prefix("10.42.1.0/24")), p.b.Configure(prefix("10.42.2.0/24")))
	l := &publicLab{resetLab: &resetLab{pair: p, nodeA: "192.0.1.2", nodeB: "192.0.2.2"}}
	l.await(t, "")
	const at = "192.0.2.2:29255"
	copies := map[string]socketPair{"DRBD": listenAt(t, p.nsB, at)(p.nsA, at)}
	link := newCapture(t, router, "net1")
	link.wantOnLink(t, true, copies)
	l.upgraded = true
	l.await(t, "")
	link.wantOnLink(t, false, copies)
}

func TestNoPeerGetsTheAddressOfAnother(t *testing.T) {
	node := func(n byte, ip string) NodeRoute {
		o := offer{network: prefix("192.0.2.0/24"), key: testKey(n), port: tunnelPort}
		return NodeRoute{Name: fmt.Sprint(n), PodCIDR: prefix(fmt.Sprintf(cidr4, n)), NodeIP: ipOf(ip), Tunnel: o.String(),
			Public: true, EncryptsPublic: true}
	}
	private := node(4, "10.0.0.4")
	private.Public = false
	var got []string
	nodes := []NodeRoute{node(1, "192.0.2.1"), node(2, "192.0.2.1"), node(3, "10.42.1.9"), private}
	for _, peer := range planTunnel(time.Unix(1e9, 0), nodes, nil, nil).peers {
		for _, allowed := range peer.AllowedIPs {
			got = append(got, allowed.String())
		}
	}
	if want := []string{"10.42.1.0/24", "192.0.2.1/32", "10.42.2.0/24", "10.42.3.0/24", "10.42.4.0/24"}; !slices.Equal(got, want) {
		t.Errorf("the peers may send from %q, want %q", got, want)
	}
}

func TestBlockOfANodeAdmitsItsTunnelAddress(t *testing.T) {
	p := newPair(t)
	rules, name := ruled{policy.NewState()}, service.Name{Namespace: "default", Name: "nodes"}
	in := &policy.Side{Rules: []policy.Rule{{Peers: []policy.Peer{{Block: []service.Span{service.SpanOf(prefix("192.0.2.0/24"))}}}}}}
	rules.SetPolicy(name, &policy.Policy{Name: name, Pods: labels.Everything(), In: in})
	p.b.UsePolicies(rules)
	p.sync(t)
	shell(t, p.nsA, "ip address add 10.42.1.1/32 dev lo && ip route add "+p.ipB.String()+" via 192.0.2.2 src 10.42.1.1")
	for nodeIP, want := range map[string]bool{"192.0.2.1": true, "198.51.100.1": false} {
		rules.SetTunnelSources(map[netip.Addr]netip.Addr{ipOf("10.42.1.1"): ipOf(nodeIP)})
		p.sync(t)
		if _, err := ask(t, p.nsA, p.atB); (err == nil) != want {
			t.Errorf("the node has the IP %s: %v", nodeIP, err)
		}
	}
}
