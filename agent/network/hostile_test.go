package network

import (
	"encoding/binary"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// ipPacket is one of IPv4 with any sender.
func ipPacket(src, dst netip.Addr, proto byte, ttl byte, body []byte) []byte {
	p := make([]byte, 20+len(body))
	p[0], p[8], p[9] = 0x45, ttl, proto
	binary.BigEndian.PutUint16(p[2:], uint16(len(p)))
	copy(p[12:], src.AsSlice())
	copy(p[16:], dst.AsSlice())
	copy(p[20:], body)
	return p
}

// rawSend sends it as it is, from the thread's network.
func rawSend(pkt []byte, dst netip.Addr) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW, unix.IPPROTO_RAW)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return unix.Sendto(fd, pkt, 0, &unix.SockaddrInet4{Addr: dst.As4()})
}

// udp is a datagram without a checksum.
func udp(from, to uint16, text string) []byte {
	b := make([]byte, 8+len(text))
	binary.BigEndian.PutUint16(b, from)
	binary.BigEndian.PutUint16(b[2:], to)
	binary.BigEndian.PutUint16(b[4:], uint16(len(b)))
	copy(b[8:], text)
	return b
}

// TestPodSendsInItsOwnName: a policy that goes by addresses is worth something only if
// nobody else can send from them.
func TestPodSendsInItsOwnName(t *testing.T) {
	p := newPair(t)
	other, own := addPod(t, p.a, "pod-other")
	p.sync(t)
	var fd int
	if err := inNetNS(p.podB, func() (err error) {
		if fd, err = unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0); err != nil {
			return err
		}
		return unix.Bind(fd, &unix.SockaddrInet4{Port: 999})
	}); err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	got := arrives(t, fd, func() error {
		// The second one comes after the first on the same way.
		for _, from := range []netip.Addr{p.ipA, own} {
			if err := inNetNS(other, func() error { return rawSend(ipPacket(from, p.ipB, 17, 64, udp(5, 999, from.String())), p.ipB) }); err != nil {
				return err
			}
		}
		return nil
	})
	if string(got) != own.String() {
		t.Errorf("a packet said to be from %s arrived, which only %s may send", got, p.ipA)
	}
}

// TestPodMakesNoNeighbours: the node has room for some of them, and needs it for other
// machines.
func TestPodMakesNoNeighbours(t *testing.T) {
	p := newPair(t)
	own, node, stranger := hardwareAddr("pod-a", 1), netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("198.51.100.5")
	question := slices.Concat(hardwareAddr("pod-a", 0), own, []byte{8, 6, 0, 1, 8, 0, 6, 4, 0, 1},
		own, stranger.AsSlice(), make([]byte, 6), node.AsSlice())
	if err := inNetNS(p.podA, func() error {
		eth, err := net.InterfaceByName(podLink)
		if err != nil {
			return err
		}
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		return unix.Sendto(fd, question, 0, &unix.SockaddrLinklayer{Ifindex: eth.Index})
	}); err != nil {
		t.Fatal(err)
	}
	// What comes after it has gone the same way.
	if _, err := ask(t, p.podA, p.atB); err != nil {
		t.Fatal(err)
	}
	h, err := netlink.NewHandleAt(p.nsA, unix.NETLINK_ROUTE)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	known, err := h.NeighList(0, netlink.FAMILY_V4)
	if err != nil {
		t.Fatal(err)
	}
	if slices.ContainsFunc(known, func(n netlink.Neigh) bool { return n.IP.Equal(stranger.AsSlice()) }) {
		t.Errorf("the node keeps a neighbour that a pod has made up: %v", known)
	}
}

// arrives sends until something arrives at a socket: the kernel may lose the first packets
// of a new link.
func arrives(t *testing.T, fd int, send func() error) []byte {
	t.Helper()
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 200_000}); err != nil {
		t.Fatal(err)
	}
	buffer := make([]byte, 100)
	for range 100 {
		if err := send(); err != nil {
			t.Fatal(err)
		}
		n, _, err := unix.Recvfrom(fd, buffer, 0)
		if err == nil {
			return buffer[:n]
		}
		if !errors.Is(err, unix.EAGAIN) && !errors.Is(err, unix.EINTR) {
			t.Fatal(err)
		}
	}
	t.Fatal("nothing arrives")
	return nil
}

// TestNothingCircles: what connection tracking does not understand is not translated. It
// must not go round on the node, where its cost is nobody's.
func TestNothingCircles(t *testing.T) {
	p := newPair(t)
	p.set(service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7")}, map[string]string{p.atB: "b"})
	p.sync(t)
	seen := func() (count uint64) {
		h, err := netlink.NewHandleAt(p.nsA, unix.NETLINK_ROUTE)
		if err != nil {
			t.Fatal(err)
		}
		defer h.Close()
		lo, err := h.LinkByName("lo")
		if err != nil {
			t.Fatal(err)
		}
		return lo.Attrs().Statistics.RxPackets
	}
	before := seen()
	tcp := make([]byte, 20)
	binary.BigEndian.PutUint16(tcp, 4)
	binary.BigEndian.PutUint16(tcp[2:], 80)
	tcp[12], tcp[13] = 0x50, 0x03 // SYN and FIN
	to := netip.MustParseAddr("10.43.0.7")
	for range 10 {
		if err := inNetNS(p.podA, func() error { return rawSend(ipPacket(p.ipA, to, 6, 255, tcp), to) }); err != nil {
			t.Fatal(err)
		}
	}
	// What comes after them has gone the same way.
	if _, err := ask(t, p.podA, "10.43.0.7:80"); err != nil {
		t.Fatal(err)
	}
	if n := seen() - before; n > 20 {
		t.Errorf("10 packets became %d on the loopback interface", n)
	}
}

// succeed replaces a pod of node b by one that gets its address. The first attempt to add it
// ends after the lease is written, as in a crash of the agent.
func (p *pair) succeed(t *testing.T, old, uid string) netns.NsHandle {
	t.Helper()
	was, _ := p.b.PodIP(old)
	if err := p.b.RemovePod(t.Context(), old); err != nil {
		t.Fatal(err)
	}
	p.b.v4.ipam.last, p.b.v4.ipam.cooldown = was.Prev(), nil // as if all others had been used since
	if _, err := p.b.v4.ipam.allocate(uid, nil, false); err != nil {
		t.Fatal(err)
	}
	ns, ip := addPod(t, p.b, uid)
	if ip != was {
		t.Fatalf("the new pod has %s, not %s", ip, was)
	}
	return ns
}

// TestNewPodInheritsNoConnections of the one that had its address before.
func TestNewPodInheritsNoConnections(t *testing.T) {
	p := newPair(t)
	rules := ruled{policy.NewState()}
	p.a.UsePolicies(rules)
	p.b.UsePolicies(rules)
	first, ip := addPod(t, p.b, "pod-old")
	at := netip.AddrPortFrom(ip, 999).String()
	p.sync(t)
	echo(t, first, at)
	c := talk(t, p.podA, at)
	c.hears(t, at)
	n := service.Name{Namespace: "default", Name: "in"}
	rules.SetPolicy(n, &policy.Policy{Name: n, Pods: labels.SelectorFromSet(labels.Set{"pod": "pod-new"}), In: &policy.Side{}, Out: &policy.Side{}})
	second := p.succeed(t, "pod-old", "pod-new")
	p.sync(t)
	echo(t, second, at)
	if got, err := c.ask(); !errors.Is(err, unix.EHOSTUNREACH) { // an inherited connection would time out
		t.Errorf("an isolated pod, on its predecessor's connection: %q, %v, want a rejection", got, err)
	}
}

// TestNewPodInheritsNoCounts: what its address's former owner was refused is not its own.
func TestNewPodInheritsNoCounts(t *testing.T) {
	p := newPair(t)
	rules := ruled{policy.NewState()}
	p.b.UsePolicies(rules)
	closed := service.Name{Namespace: "default", Name: "closed"}
	rules.SetPolicy(closed, &policy.Policy{Name: closed, Pods: labels.Everything(), In: &policy.Side{}})
	p.sync(t)
	refused := func(when string, want map[service.Name]uint64) {
		t.Helper()
		if c, err := p.b.Counts(); err != nil || !maps.Equal(c.DeniedIn, want) {
			t.Errorf("%s: counted are %v, want %v: %v", when, c.DeniedIn, want, err)
		}
	}
	old, fresh := service.Name{Namespace: "default", Name: "pod-b"}, service.Name{Namespace: "default", Name: "pod-new"}
	if _, err := ask(t, p.podA, p.atB); !errors.Is(err, unix.ECONNREFUSED) {
		t.Fatal(err)
	}
	refused("one connection", map[service.Name]uint64{old: 1})
	p.succeed(t, "pod-b", "pod-new")
	refused("the kernel does not know the new pod yet", map[service.Name]uint64{old: 1})
	p.sync(t)
	refused("it does", map[service.Name]uint64{fresh: 0})
}
