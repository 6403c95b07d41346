package network

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var ipOf, prefix = netip.MustParseAddr, netip.MustParsePrefix

// dualKnown is known with a service CIDR of each family.
type dualKnown struct{ *known }

func (k dualKnown) Ranges() []netip.Prefix { return []netip.Prefix{k.within, prefix("fd43::/112")} }

// wire joins two namespaces. In the addresses, %d stands for 1 at the first end and 2 at the other.
func wire(t *testing.T, name string, a, b netns.NsHandle, addresses ...string) {
	t.Helper()
	for i, ns := range []netns.NsHandle{a, b} {
		check(t, inNetNS(ns, func() error {
			var err error
			if i == 0 {
				err = netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: name}, PeerName: name, PeerNamespace: netlink.NsFd(b)})
			}
			link, failed := netlink.LinkByName(name)
			if err := errors.Join(err, failed, writeSysctl(conf6+name+"/accept_dad", "0")); err != nil {
				return err
			}
			for _, format := range addresses {
				p := prefix(fmt.Sprintf(format, i+1))
				err = errors.Join(err, netlink.AddrAdd(link, &netlink.Addr{IPNet: &net.IPNet{IP: p.Addr().AsSlice(), Mask: prefixNet(p).Mask}, Flags: unix.IFA_F_NODAD}))
			}
			return errors.Join(err, netlink.LinkSetUp(link))
		}))
	}
	for _, ns := range []netns.NsHandle{a, b} { // neighbour discovery for forwarded packets needs the link-local address
		testenv.Until(t, "a link-local address", func() bool {
			return inNetNS(ns, func() error {
				link, _ := netlink.LinkByName(name)
				list, err := netlink.AddrList(link, netlink.FAMILY_V6)
				if !slices.ContainsFunc(list, func(a netlink.Addr) bool { return a.IP.IsLinkLocalUnicast() && a.Flags&unix.IFA_F_TENTATIVE == 0 }) {
					return errors.New("not yet")
				}
				return err
			}) == nil
		})
	}
}

func check(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func defaultRoute(t *testing.T, ns netns.NsHandle, via string) {
	t.Helper()
	check(t, inNetNS(ns, func() error { return netlink.RouteAdd(&netlink.Route{Gw: net.ParseIP(via)}) }))
}

func sees(t *testing.T, who string, from netns.NsHandle, to string, want any) {
	t.Helper()
	if got, err := ask(t, from, to); err != nil || got != fmt.Sprint(want) {
		t.Errorf("%s at %s: the server saw %q, want %v: %v", who, to, got, want, err)
	}
}

func refused(t *testing.T, who string, from netns.NsHandle, to string) {
	t.Helper()
	if _, err := ask(t, from, to); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("%s at %s was not refused: %v", who, to, err)
	}
}

const cidr4, cidr6 = "10.42.%d.0/24", "fd42:0:0:%d::/64"

// newNodes is newPair without pods, for nodes with these addresses on their cable.
func newNodes(t *testing.T, addresses ...string) *pair {
	t.Helper()
	p := &pair{known: newKnown()}
	p.a, p.nsA = newNode(t, "a")
	p.b, p.nsB = newNode(t, "b")
	wire(t, "cable", p.nsA, p.nsB, addresses...)
	p.a.UseServices(dualKnown{p.known})
	p.b.UseServices(dualKnown{p.known})
	return p
}

// configure gives both nodes their pod CIDRs and routes. It takes pairs of a CIDR and its next hop.
func (p *pair) configure(t *testing.T, pairs ...string) error {
	t.Helper()
	var errs []error
	nodes := []*Manager{p.a, p.b}
	for i, m := range nodes {
		var own []netip.Prefix
		var routes []NodeRoute
		for two := range slices.Chunk(pairs, 2) {
			own = append(own, prefix(fmt.Sprintf(two[0], i+1)))
			routes = append(routes, NodeRoute{Name: nodes[1-i].cfg.NodeName, PodCIDR: prefix(fmt.Sprintf(two[0], 2-i)), NodeIP: ipOf(fmt.Sprintf(two[1], 2-i)),
				Tunnel: nodes[1-i].TunnelOffer(), Probes: true})
		}
		check(t, m.ConfigureAll(own...))
		errs = append(errs, m.SyncRoutes(t.Context(), routes))
	}
	p.sync(t)
	return errors.Join(errs...)
}

// startPods adds a pod to each node, with a server at its primary address.
func (p *pair) startPods(t *testing.T) {
	t.Helper()
	p.podA, p.ipA = addPod(t, p.a, "pod-a")
	p.podB, p.ipB = addPod(t, p.b, "pod-b")
	p.atA, p.atB = serve(t, p.a.netnsPath("pod-a"), p.ipA), serve(t, p.b.netnsPath("pod-b"), p.ipB)
	p.sync(t)
}

// newPair6 is newPair for dual-stack, with IPv6 as the primary family. The street has 2001:db8:1::2.
func newPair6(t *testing.T) *pair {
	t.Helper()
	p := newNodes(t, "192.0.2.%d/24", "2001:db8::%d/64")
	_, p.street = newNode(t, "outside")
	wire(t, "street", p.nsA, p.street, "2001:db8:1::%d/64")
	defaultRoute(t, p.street, "2001:db8:1::1")
	check(t, p.configure(t, cidr6, "2001:db8::%d", cidr4, "192.0.2.%d"))
	p.startPods(t)
	sees(t, "a new pod", p.podA, p.atB, p.ipA) // from now on the path loses no packet
	return p
}

func (p *pair) probesPass(t *testing.T, paths int) {
	t.Helper()
	var got []PeerProbe
	defer func() { t.Logf("probes: %+v", got) }()
	testenv.Until(t, "replies to all probes", func() bool {
		var err error
		got, err = p.a.ProbePeers(t.Context())
		check(t, err)
		return len(got) == paths && !slices.ContainsFunc(got, func(r PeerProbe) bool { return !r.Host || !r.Small || !r.Full })
	})
}

func TestIPv6Routes(t *testing.T) {
	for name, c := range map[string]struct {
		hosts, routes []string
		node          string // the source of a node's own connections
	}{
		"IPv6 only":               {[]string{"2001:db8::%d/64"}, []string{cidr6, "2001:db8::%d"}, "2001:db8::1"},
		"IPv4 pods on IPv6 hosts": {[]string{"2001:db8::%d/64"}, []string{cidr4, "2001:db8::%d", cidr6, "2001:db8::%d"}, "10.42.1.1"},
		"dual-stack":              {[]string{"2001:db8::%d/64", "192.0.2.%d/24"}, []string{cidr4, "192.0.2.%d", cidr6, "2001:db8::%d"}, "192.0.2.1"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newNodes(t, c.hosts...)
			check(t, p.configure(t, c.routes...), p.configure(t, c.routes...))
			p.startPods(t)
			from, to := p.a.PodIPs("pod-a"), p.b.PodIPs("pod-b")
			if len(from) != len(c.routes)/2 || !prefix(fmt.Sprintf(c.routes[0], 1)).Contains(from[0]) {
				t.Fatalf("pod IPs %v", from)
			}
			for i := range from {
				sees(t, "a pod", p.podA, serve(t, p.b.netnsPath("pod-b"), to[i]), from[i])
			}
			sees(t, "the pod's node", p.nsA, p.atA, c.node)
			sees(t, "another node", p.nsA, p.atB, c.node)
			p.probesPass(t, len(from))

			if got := reopen(t, p.a.cfg.RunDir, "a", p.nsA).PodIPs("pod-a"); !slices.Equal(got, from) {
				t.Errorf("after a restart the pod has %v, not %v", got, from)
			}
			check(t, p.a.Cleanup(t.Context()))
			left := shell(t, p.nsA, "ip -4 route show table all proto 83; ip -6 route show table all proto 83; ip addr show dev lo scope global; cat "+conf6+"all/forwarding")
			if left != "0\n" {
				t.Errorf("left after the cleanup:\n%s", left)
			}
		})
	}
}

// TestIPv6Tunnel carries both families through WireGuard, over either.
//
//gate:optional scripts/tests/vm runs it on a kernel with WireGuard
func TestIPv6Tunnel(t *testing.T) {
	for _, host := range []string{"192.0.2.%d/24", "2001:db8::%d/64"} {
		p := newNodes(t, host)
		hop, _, _ := strings.Cut(host, "/")
		p.a.cfg.AlwaysTunnel, p.b.cfg.AlwaysTunnel = ipOf(fmt.Sprintf(hop, 1)).Is6(), ipOf(fmt.Sprintf(hop, 1)).Is6()
		routes := []string{cidr6, hop, cidr4, hop}
		if err := p.configure(t, routes...); errors.Is(err, errNoWireGuard) {
			t.Skip("the kernel has no WireGuard; scripts/tests/vm runs this test in one that has")
		}
		check(t, p.configure(t, routes...), p.configure(t, routes...))
		p.startPods(t)
		for i, ip := range p.b.PodIPs("pod-b") {
			if got, err := askPatiently(t, p.podA, serve(t, p.b.netnsPath("pod-b"), ip)); err != nil || got != p.a.PodIPs("pod-a")[i].String() {
				t.Errorf("over %s to %s: %q, %v", hop, ip, got, err)
			}
		}
		sees(t, "another node", p.nsA, p.atB, "fd42:0:0:1::1")
		check(t, send(t, p.podA, p.b.netnsPath("pod-b"), p.ipB, 1e6))
		p.probesPass(t, 2)
	}
}

func TestIPv6IsSwitchedOn(t *testing.T) {
	p := newNodes(t, "192.0.2.%d/24", "2001:db8::%d/64")
	check(t, p.configure(t, cidr4, "192.0.2.%d"))
	p.startPods(t)
	if got := shell(t, p.nsA, "ip -6 route show table all proto 83; cat "+conf6+"all/forwarding"); got != "0\n" || p.a.v6.table != nil {
		t.Errorf("an IPv4 node has touched IPv6:\n%s", got)
	}
	parrot(t, p.podB, ":7000")
	open := dial(t, p.podA, netip.AddrPortFrom(p.ipB, 7000).String())
	advertise(t, p.nsB, "cable")
	learned := func() bool { return strings.Contains(shell(t, p.nsA, "ip -6 route show default"), "proto ra") }
	testenv.Until(t, "the advertised route", learned)

	check(t, p.configure(t, cidr4, "192.0.2.%d", cidr6, "2001:db8::%d"))
	mustAdd(t, p.a, "pod-a")
	mustAdd(t, p.a, "new")
	if old, fresh := p.a.PodIPs("pod-a"), p.a.PodIPs("new"); len(old) != 1 || len(fresh) != 2 || !fresh[0].Is4() {
		t.Errorf("the running pod has %v, the new one %v", old, fresh)
	}
	goesOn(t, open)
	if !learned() {
		t.Error("forwarding has taken the host's default route")
	}
	shell(t, p.nsA, "ip -6 route del default")
	testenv.Until(t, "the route after another advertisement", func() bool { advertise(t, p.nsB, "cable"); return learned() })
	if err := reopen(t, p.a.cfg.RunDir, "a", p.nsA).Configure(prefix("10.42.1.0/24")); !errors.Is(err, ErrRangeChanged) {
		t.Errorf("IPv6 was given up under a pod that has it: %v", err)
	}
}

// advertise sends a router advertisement with a default route.
func advertise(t *testing.T, ns netns.NsHandle, name string) {
	t.Helper()
	check(t, inNetNS(ns, func() error {
		link, err := netlink.LinkByName(name)
		if err != nil {
			return err
		}
		fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_ICMPV6)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		return errors.Join(unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, 255),
			unix.Sendto(fd, []byte{0: 134, 6: 0x10, 15: 0}, 0, &unix.SockaddrInet6{Addr: netip.IPv6LinkLocalAllNodes().As16(), ZoneId: uint32(link.Attrs().Index)}))
	}))
}

func TestIPv6Services(t *testing.T) {
	p := newPair6(t)
	web := service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7"), ClusterIP6: ipOf("fd43::7"),
		Balancers: []netip.Addr{ipOf("2001:db8:9::1")}, Ports: []service.Port{{Name: "web", Protocol: unix.IPPROTO_TCP, Port: 80, NodePort: 30080}}}
	const cluster, nodePort, balancer = "[fd43::7]:80", "[2001:db8::1]:30080", "[2001:db8:9::1]:80"
	p.set(web, map[string]string{p.atB: "b"})
	p.sync(t)
	sees(t, "a pod of another node", p.podA, cluster, p.ipA)
	sees(t, "the pod itself", p.podB, cluster, hairpin6)
	sees(t, "a node without a default route", p.nsB, cluster, "2001:db8::2")
	sees(t, "a client outside", p.street, nodePort, "2001:db8::1")
	refused(t, "the family without endpoints", p.podA, "10.43.0.7:80")
	refused(t, "a pod, at no Service", p.podA, "[fd43::8]:80")
	refused(t, "a node, at no port", p.nsA, "[fd43::7]:81")
	if c, err := p.a.Counts(); err != nil || c.Fronts[service.FrontAt(web.ClusterIP6, unix.IPPROTO_TCP, 80)] != 1 {
		t.Errorf("counts %+v: %v", c, err)
	}

	p.set(web, map[string]string{p.atA: "a"})
	p.sync(t)
	sees(t, "a client outside, with a local endpoint", p.street, balancer, "2001:db8:1::2")
	for callers, allowed := range map[string]bool{"2001:db8:1::/48": true, "2001:db8:2::/48": false, "0.0.0.0/0": false} {
		web.Callers = []netip.Prefix{prefix(callers)}
		p.set(web, map[string]string{p.atA: "a"})
		p.sync(t)
		if allowed {
			sees(t, "a client in "+callers, p.street, balancer, "2001:db8:1::2")
		} else {
			refused(t, "a client outside "+callers, p.street, balancer)
		}
	}

	answerAt(t, p.street, ":80", func(c net.Conn) string { return c.RemoteAddr().(*net.TCPAddr).IP.String() })
	sees(t, "a pod, outside", p.podA, "[2001:db8:1::2]:80", "2001:db8:1::1")

	_, _, err := p.a.AddPod(t.Context(), "ports", HostPort{Protocol: unix.IPPROTO_TCP, Port: 8080, PodPort: 80},
		HostPort{IP: netip.IPv4Unspecified(), Protocol: unix.IPPROTO_TCP, Port: 8081, PodPort: 80})
	check(t, err)
	pod, _ := addPod(t, p.a, "ports")
	serveAt(t, pod, ":80", "ports")
	p.sync(t)
	sees(t, "a host port", p.street, "[2001:db8:1::1]:8080", "ports")
	sees(t, "a host port", p.nsB, "192.0.2.1:8080", "ports")
	sees(t, "a host port at 0.0.0.0", p.nsB, "192.0.2.1:8081", "ports")
	refused(t, "a host port at 0.0.0.0", p.nsB, "[2001:db8::1]:8081")

	// The node's own DNS server is for its pods alone.
	check(t, p.a.SetLocal(ipOf("fd43::a")))
	p.set(service.Service{Name: service.Name{Name: "dns"}, ClusterIP6: ipOf("fd43::a"), Served: true}, nil)
	p.sync(t)
	serveAt(t, p.nsA, ":80", "node")
	sees(t, "a pod", p.podA, "[fd43::a]:80", "node")
	sees(t, "the node", p.nsA, "[fd43::a]:80", "node")
	if reaches(p.street, "[fd43::a]:80") {
		t.Error("a client outside reaches the node's DNS address")
	}
	testenv.Program(t, "nft")
	if text := shell(t, p.nsA, "nft list table ip6 "+tableName); !strings.Contains(text, "fd43::7") {
		t.Error(text)
	}
}

// reaches is for connections that should fail: it does not wait long.
func reaches(ns netns.NsHandle, to string) bool {
	return inNetNS(ns, func() error {
		c, err := net.DialTimeout("tcp", to, 100*time.Millisecond)
		if err != nil {
			return err
		}
		return c.Close()
	}) == nil
}

func TestIPv6Flows(t *testing.T) {
	p := newPair6(t)
	atA, atB := netip.AddrPortFrom(p.ipA, 5353).String(), netip.AddrPortFrom(p.ipB, 5353).String()
	echo(t, p.podA, atA)
	echo(t, p.podB, atB)
	dns := service.Service{Name: service.Name{Name: "dns"}, ClusterIP6: ipOf("fd43::35"), Sticky: true, StickySeconds: 600,
		Ports: []service.Port{{Protocol: unix.IPPROTO_UDP, Port: 53}}}
	p.set(dns, map[string]string{atB: "b"})
	p.sync(t)
	c := talk(t, p.nsA, "[fd43::35]:53")
	c.hears(t, atB)
	p.set(dns, map[string]string{atA: "a", atB: "b"})
	p.sync(t)
	check(t, p.a.v6.writer().Close()) // the session outlives the table
	p.sync(t)
	for range 8 {
		talk(t, p.nsA, "[fd43::35]:53").hears(t, atB)
	}
	p.set(dns, map[string]string{atA: "a"})
	p.sync(t)
	c.hears(t, atA)

	// Connections to an API server that has left are reset, also idle ones.
	parrot(t, p.street, ":9876")
	api := service.Service{Name: service.Name{Name: "kubernetes"}, ClusterIP6: ipOf("fd43::1")}
	p.set(api, map[string]string{"[2001:db8:1::2]:9876": ""})
	p.sync(t)
	idle := dial(t, p.podA, "[fd43::1]:80")
	goesOn(t, idle)
	p.set(api, map[string]string{"[2001:db8::2]:9876": ""})
	clear(p.a.v6.api.left)
	p.sync(t)
	check(t, idle.SetReadDeadline(time.Now().Add(10*time.Second))) // before the first keepalive
	if _, err := idle.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("%v, want a reset", err)
	}
}

func TestIPv6Policies(t *testing.T) {
	p := newPair6(t)
	rules, name := ruled{policy.NewState()}, service.Name{Namespace: "default", Name: "some"}
	p.a.UsePolicies(rules)
	p.b.UsePolicies(rules)
	ipA4, atB4 := p.a.PodIPs("pod-a")[1], serve(t, p.b.netnsPath("pod-b"), p.b.PodIPs("pod-b")[1])
	block := func(cidr string, except ...netip.Prefix) *policy.Side {
		return &policy.Side{Rules: []policy.Rule{{Peers: []policy.Peer{{Block: service.Except(prefix(cidr), except)}}}}}
	}
	rules.SetPeers(name, &policy.Peers{Name: name, Selected: "a", Addresses: []netip.Addr{p.ipA}})
	for what, c := range map[string]struct {
		side   *policy.Side
		v4, v6 bool
	}{
		"deny all":       {&policy.Side{}, false, false},
		"all of IPv4":    {block("0.0.0.0/0"), true, false},
		"all of IPv6":    {block("::/0"), false, true},
		"IPv6, no pods":  {block("::/0", prefix("fd42::/32")), false, false},
		"allow all":      {&policy.Side{Rules: []policy.Rule{{}}}, true, true},
		"another's port": {&policy.Side{Rules: []policy.Rule{{Ports: []policy.Ports{{Protocol: unix.IPPROTO_TCP, First: 1, Last: 1}}}}}, false, false},
	} {
		for _, o := range []*policy.Policy{{In: c.side}, {Out: c.side}} {
			o.Name, o.Pods = name, labels.Everything()
			rules.SetPolicy(name, o)
			p.sync(t)
			for to, allowed := range map[string]bool{atB4: c.v4, p.atB: c.v6} {
				if from := map[string]netip.Addr{atB4: ipA4, p.atB: p.ipA}[to]; allowed {
					sees(t, what, p.podA, to, from)
				} else {
					refused(t, what, p.podA, to)
				}
			}
		}
	}
	rules.SetPolicy(name, &policy.Policy{Name: name, Pods: labels.Everything(), In: &policy.Side{Rules: []policy.Rule{{Peers: []policy.Peer{{Selected: "a"}}}}}})
	p.sync(t)
	sees(t, "a selected peer", p.podA, p.atB, p.ipA)
	refused(t, "another node", p.nsA, p.atB)
	sees(t, "the pod's own node", p.nsB, p.atB, "2001:db8::2")
}

// TestIPv6Guards: what must not arrive is sent before something that must.
func TestIPv6Guards(t *testing.T) {
	p := newPair6(t)
	listen := func(ns netns.NsHandle, network, address string) (c net.PacketConn) {
		check(t, inNetNS(ns, func() (err error) { c, err = net.ListenPacket(network, address); return err }))
		t.Cleanup(func() { c.Close() })
		return c
	}
	sendFrom := func(ns netns.NsHandle, from, to, text string) {
		_, err := listen(ns, "udp6", "["+from+"]:0").WriteTo([]byte(text), &net.UDPAddr{IP: net.ParseIP(to), Port: 7000})
		check(t, err)
	}
	first := func(c net.PacketConn, skip func([]byte) bool) []byte {
		check(t, c.SetReadDeadline(time.Now().Add(patience)))
		for b := make([]byte, 1500); ; {
			n, _, err := c.ReadFrom(b)
			check(t, err)
			if !skip(b[:n]) {
				return b[:n]
			}
		}
	}
	none := func([]byte) bool { return false }
	check(t, inNetNS(p.podA, func() error { return writeSysctl("/proc/sys/net/ipv6/ip_nonlocal_bind", "1") }))
	atNode, atPod, atOther := listen(p.nsA, "udp6", ":7000"), listen(p.podB, "udp6", ":7000"), listen(p.nsB, "udp6", ":7000")
	for c, to := range map[net.PacketConn]string{atNode: "2001:db8::1", atPod: p.ipB.String()} {
		sendFrom(p.podA, p.ipA.Next().String(), to, "another pod's source")
		sendFrom(p.podA, "2001:db8:1::2", to, "an outside source")
		sendFrom(p.podA, p.ipA.String(), "fd42:0:0:1::1", "to the probe address")
		sendFrom(p.podA, p.ipA.String(), to, "good")
		if got := first(c, none); string(got) != "good" {
			t.Errorf("%s got a packet with %s", to, got)
		}
	}
	sendFrom(p.street, "2001:db8:1::2", "2001:db8::2", "through the node")
	sendFrom(p.podA, p.ipA.String(), "2001:db8::2", "good")
	if got := first(atOther, none); string(got) != "good" {
		t.Error("the node routes for others")
	}

	icmp := listen(p.nsA, "ip6:ipv6-icmp", "::")
	advertise(t, p.podA, podLink)
	const routerAdvertisement, echoRequest = 134, 128
	_, err := listen(p.podA, "ip6:ipv6-icmp", "::").WriteTo([]byte{0: echoRequest, 7: 0}, &net.IPAddr{IP: net.ParseIP("2001:db8::1")})
	check(t, err)
	if got := first(icmp, func(b []byte) bool { return b[0] != routerAdvertisement && b[0] != echoRequest }); got[0] != echoRequest {
		t.Error("a pod's router advertisement has reached the node")
	}
}

func TestIPv6HostFirewalls(t *testing.T) {
	for _, program := range []string{"ip6tables-nft", "ip6tables-legacy"} {
		testenv.Program(t, program)
		p := newPair6(t)
		shell(t, p.nsB, program+" -A FORWARD -p udp -j DROP; "+program+" -P FORWARD DROP")
		p.sync(t)
		if reaches(p.podA, p.atB) {
			t.Fatalf("%s drops nothing", program)
		}
		chains := openFirewall(t, p.b)
		if len(chains) != 1 || !chains[0].Admits || chains[0].DenyRules != 1 {
			t.Fatalf("%s: %+v", program, chains)
		}
		p.sync(t)
		if chains := openFirewall(t, reopen(t, p.b.cfg.RunDir, "b", p.nsB)); len(chains) != 1 || !chains[0].Admits {
			t.Errorf("%s, after a restart without servers: %+v", program, chains)
		}
		sees(t, program, p.podA, p.atB, p.ipA)
	}
}

// On kernels where tables have no owner, one family's changes must not look like an intruder's.
func TestTablesOfBothFamiliesSettle(t *testing.T) {
	_, ns := newNode(t, "a")
	v4 := nft.NewPlainWriter("both", int(ns))
	writers := []*nft.Writer{v4, v4.Sibling(nft.IPv6)}
	for round := range 3 {
		for _, w := range writers {
			defer w.Close()
			if anew, err := w.Sync(&nft.Table{Chains: []nft.Chain{{Name: fmt.Sprint("c", round)}}}); err != nil || anew != (round == 0) {
				t.Fatalf("round %d: replaced %t, %v", round, anew, err)
			}
		}
	}
}

func TestIPv6BadInput(t *testing.T) {
	m, ns := newNode(t, "a")
	check(t, m.Configure(prefix("10.42.1.0/24")))
	hostPort := func(ip string) error {
		_, _, err := m.AddPod(t.Context(), "pod", HostPort{IP: ipOf(ip), Protocol: unix.IPPROTO_TCP, Port: 80, PodPort: 80})
		return err
	}
	both := func() error { return m.ConfigureAll(prefix("10.42.1.0/24"), prefix("fd42::/64")) }
	fails := func(err error, want string) {
		t.Helper()
		if !strings.Contains(cmp.Or(err, errors.New("no error")).Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	fails(hostPort("2001:db8::1"), "no IPv6 pod CIDR")
	fails(m.ConfigureAll(prefix("fd42::/64"), prefix("fd43::/64")), "at most one")
	m.cfg.MTU = 1200
	fails(both(), "--pod-mtu")
	m.cfg.MTU = 0
	disable := func(value string) error {
		return inNetNS(ns, func() error { return writeSysctl(conf6+"all/disable_ipv6", value) })
	}
	check(t, disable("1"))
	fails(both(), "IPv6 is disabled")
	check(t, disable("0"), both())
	fails(hostPort("::1"), "cannot forward from ::1")

	s := &corev1.Service{Spec: corev1.ServiceSpec{ClusterIP: "fd43::7", ClusterIPs: []string{"fd43::7", "::ffff:10.0.0.1", "10.43.0.7"}}}
	if got := fmt.Sprint(service.Reduce(s, false).ClusterIPs()); got != "[fd43::7 10.43.0.7]" {
		t.Errorf("cluster IPs %s", got)
	}
}
