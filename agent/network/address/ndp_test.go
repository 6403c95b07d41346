package address

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var shared6 = netip.MustParseAddr("2001:db8::100")

func (l *lan) plug6(t *testing.T, name string) *machine {
	t.Helper()
	m := l.plug(t, name)
	m.ip = netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 15: byte(m.number)})
	m.add6(t, m.ip)
	return m
}

func (m *machine) add6(t *testing.T, ip netip.Addr) {
	t.Helper()
	m.eth(t, func(h *netlink.Handle, eth netlink.Link) error {
		return h.AddrAdd(eth, &netlink.Addr{IPNet: &net.IPNet{IP: ip.AsSlice(), Mask: net.CIDRMask(64, 128)}, Flags: unix.IFA_F_NODAD})
	})
	testenv.Until(t, "a usable address", func() (local bool) {
		with(t, m.ns, func(h *netlink.Handle) error {
			routes, _ := h.RouteGet(ip.AsSlice()) // it fails until the link is up
			local = len(routes) == 1 && routes[0].Type == unix.RTN_LOCAL
			return nil
		})
		return local
	})
}

func (m *machine) eth(t *testing.T, fn func(*netlink.Handle, netlink.Link) error) {
	t.Helper()
	with(t, m.ns, func(h *netlink.Handle) error {
		eth, err := h.LinkByName("eth0")
		if err != nil {
			return err
		}
		return fn(h, eth)
	})
}

// knows reports whether the machine's neighbour cache has the owner for the VIP.
func (m *machine) knows(t *testing.T, owner *machine) (known bool) {
	t.Helper()
	var mac string
	owner.eth(t, func(_ *netlink.Handle, eth netlink.Link) error { mac = eth.Attrs().HardwareAddr.String(); return nil })
	m.eth(t, func(h *netlink.Handle, eth netlink.Link) error {
		list, err := h.NeighList(eth.Attrs().Index, netlink.FAMILY_V6)
		known = slices.ContainsFunc(list, func(n netlink.Neigh) bool { return n.IP.Equal(shared6.AsSlice()) && n.HardwareAddr.String() == mac })
		if errors.Is(err, netlink.ErrDumpInterrupted) {
			return nil
		}
		return err
	})
	return known
}

// The client sends only once. So it can learn of each new owner only by an unsolicited advertisement.
func TestIPv6MovesAndFailsOver(t *testing.T) {
	l := newLAN(t)
	a, b, client := l.plug6(t, "a").start(t, 0), l.plug6(t, "b").start(t, 0), l.plug6(t, "client")
	give := func(to *machine) {
		for _, m := range []*machine{a, b} {
			m.Set(map[netip.Addr]Claim{shared6: {Mine: m == to}})
		}
	}
	give(a)
	testenv.Until(t, "the first owner", func() bool {
		err := (&Keeper{node: &client.ns}).inNode(func() error {
			c, err := net.DialTimeout("tcp", netip.AddrPortFrom(shared6, 80).String(), time.Second)
			if err == nil {
				return c.Close()
			}
			return err
		})
		return errors.Is(err, unix.ECONNREFUSED)
	})
	with(t, a.ns, func(h *netlink.Handle) error {
		routes, err := h.RouteGet(shared6.Next().AsSlice())
		if err == nil && !routes[0].Src.Equal(a.ip.AsSlice()) {
			t.Errorf("the owner's own connections come from %s", routes[0].Src)
		}
		return err
	})
	give(b)
	testenv.Until(t, "the move", func() bool { return b.holds() && !a.holds() && client.knows(t, b) })
	b.power(t, false)
	give(a)
	testenv.Until(t, "the failover", func() bool { return a.holds() && client.knows(t, a) })
	b.power(t, true)
	testenv.Until(t, "the old owner to let go", func() bool { return !b.holds() && a.holds() })
}

func TestIPv6ConflictAndTakeover(t *testing.T) {
	l := newLAN(t)
	a, b := l.plug6(t, "a").start(t, MinLifetime), l.plug6(t, "b")
	b.add6(t, shared6)
	a.Set(map[netip.Addr]Claim{shared6: {Mine: true}})
	testenv.Until(t, "the conflict", func() bool { return a.log.has("address conflict") || a.holds() })
	if a.holds() {
		t.Fatal("it took another machine's address")
	}
	a.Set(map[netip.Addr]Claim{shared6: {Mine: true, From: []netip.Addr{netip.MustParseAddr("192.0.2.2"), b.ip}}})
	testenv.Until(t, "the takeover from a named machine", a.holds)
}

func FuzzParse6(f *testing.F) {
	own := netip.MustParseAddr("2001:db8::1")
	for _, sender := range []netip.Addr{netip.IPv6Unspecified(), own, shared6} {
		p := packet{from: macAddr{2, 1}, sender: sender, target: shared6}
		if got, ok := parse6(p.frame6(own)); !ok || got != p {
			f.Errorf("%+v was read as %+v", p, got)
		}
		f.Add(p.frame6(own))
	}
	f.Fuzz(func(t *testing.T, frame []byte) {
		if p, ok := parse6(frame); ok && (!p.sender.Is6() || !p.target.Is6()) {
			t.Errorf("%+v", p)
		}
	})
}
