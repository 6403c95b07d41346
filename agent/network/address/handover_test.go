package address

import (
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// serve responds to each byte with the machine's name.
func (m *machine) serve(t *testing.T) {
	t.Helper()
	for _, network := range []string{"tcp4", "tcp6"} {
		var l net.Listener
		err := (&Keeper{node: &m.ns}).inNode(func() (err error) {
			l, err = net.Listen(network, ":80")
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		go func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				go func() {
					defer conn.Close()
					for _, err := conn.Read([]byte{0}); err == nil; _, err = conn.Read([]byte{0}) {
						io.WriteString(conn, m.name)
					}
				}()
			}
		}()
	}
}

func (m *machine) dial(t *testing.T, vip netip.Addr) (conn net.Conn) {
	t.Helper()
	err := (&Keeper{node: &m.ns}).inNode(func() (err error) {
		conn, err = net.DialTimeout("tcp", netip.AddrPortFrom(vip, 80).String(), time.Minute)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

func wantServer(t *testing.T, what string, conn net.Conn, want *machine) {
	t.Helper()
	name := []byte{0}
	conn.SetDeadline(time.Now().Add(time.Minute))
	conn.Write(name)
	if _, err := conn.Read(name); err != nil || string(name) != want.name {
		t.Fatalf("%s is served by %q (%v), want %s", what, name, err, want.name)
	}
}

// lifetimeOf returns the seconds that the kernel gives an address, or -1 if it does not have it.
func (m *machine) lifetimeOf(t *testing.T, vip netip.Addr) int {
	t.Helper()
	seconds := -1
	with(t, m.ns, func(h *netlink.Handle) error {
		list, err := h.AddrList(nil, netlink.FAMILY_ALL)
		for _, a := range list {
			if a.IP.Equal(vip.AsSlice()) {
				seconds = a.ValidLft
			}
		}
		return err
	})
	return seconds
}

// bothFamilies runs a test for a VIP of each, with two serving machines and two clients.
func bothFamilies(t *testing.T, test func(t *testing.T, vip netip.Addr, a, b, client, late *machine)) {
	for _, vip := range []netip.Addr{shared, netip.MustParseAddr("2001:db8::100")} {
		t.Run(vip.String(), func(t *testing.T) {
			t.Parallel()
			l := newLAN(t)
			all := []*machine{l.plug(t, "a"), l.plug(t, "b"), l.plug(t, "client"), l.plug(t, "late")}
			for _, m := range all {
				if vip.Is6() {
					m.ip = netip.AddrFrom16([16]byte{0x20, 1, 0xd, 0xb8, 15: byte(m.number)})
					with(t, m.ns, func(h *netlink.Handle) error {
						eth, err := h.LinkByName("eth0")
						if err != nil {
							return err
						}
						return h.AddrAdd(eth, &netlink.Addr{IPNet: &net.IPNet{IP: m.ip.AsSlice(), Mask: net.CIDRMask(64, 128)}, Flags: unix.IFA_F_NODAD})
					})
				}
				m.serve(t)
			}
			test(t, vip, all[0].start(t, 0), all[1].start(t, 0), all[2], all[3])
		})
	}
}

func TestHandoverKeepsOpenConnections(t *testing.T) {
	t.Parallel()
	bothFamilies(t, func(t *testing.T, vip netip.Addr, a, b, client, late *machine) {
		move := func(from, to *machine) {
			from.Set(map[netip.Addr]Claim{vip: {Handover: true}})
			to.Set(map[netip.Addr]Claim{vip: {Mine: true, Handover: true, From: []netip.Addr{from.ip}}})
			testenv.Until(t, to.name+" has the address", func() bool { return to.holds() && !from.holds() })
		}
		move(b, a)
		open := client.dial(t, vip)
		wantServer(t, "the first connection", open, a)
		move(a, b)
		wantServer(t, "a new connection", client.dial(t, vip), b)
		wantServer(t, "the open connection", open, a)
		open = late.dial(t, vip)
		wantServer(t, "a client that had to ask for the address", open, b)

		move(b, a) // before the first handover is over
		b.stop()
		wantServer(t, "a new connection after the return", late.dial(t, vip), a)
		wantServer(t, "the open connection after the return", open, b)
		testenv.Until(t, "the address expires on b", func() bool { return b.lifetimeOf(t, vip) < 0 })
		wantServer(t, "a connection after the handover", client.dial(t, vip), a)
		if err := b.Cleanup(); err != nil {
			t.Fatal(err)
		}
		if tables, err := b.nftables().ListTablesOfFamily(nftables.TableFamilyNetdev); len(tables) > 0 || err != nil {
			t.Errorf("%d tables are left: %v", len(tables), err)
		}
	})
}

// slowLog holds up the event loop for longer than a probe's timeout, as nftables does on a busy machine.
type slowLog struct{ io.Writer }

func (l slowLog) Write(line []byte) (int, error) {
	time.Sleep(probeInterval + probeInterval/4)
	return l.Writer.Write(line)
}

func TestBusySuccessorKeepsTheConnectionsOfAllVIPs(t *testing.T) {
	t.Parallel()
	const count = 4
	l := newLAN(t)
	a, b, client := l.plug(t, "a"), l.plug(t, "b"), l.plug(t, "client")
	a.serve(t)
	b.serve(t)
	a.start(t, 0)
	b.startWithLog(t, 0, slowLog{b.log})
	claimAll := func(m *machine, claim Claim) {
		claims := map[netip.Addr]Claim{}
		for vip := shared; len(claims) < count; vip = vip.Next() {
			claims[vip] = claim
		}
		m.Set(claims)
	}
	claimAll(a, Claim{Mine: true})
	testenv.Until(t, "a has the addresses", func() bool { return len(a.Held()) == count })
	var open []net.Conn
	for _, vip := range a.Held() {
		open = append(open, client.dial(t, vip))
	}
	claimAll(a, Claim{Handover: true})
	time.Sleep(probeInterval) // after its first offers, a responds to each probe with another
	claimAll(b, Claim{Mine: true, Handover: true, From: []netip.Addr{a.ip}})
	testenv.Until(t, "b has the addresses", func() bool { return len(b.Held()) == count })
	for _, conn := range open {
		wantServer(t, "the connection to "+conn.RemoteAddr().String(), conn, a)
	}
}

// The old owner's kernel keeps the address for ever, as that of an earlier release does.
func TestTakeoverFromAFrozenOwner(t *testing.T) {
	t.Parallel()
	bothFamilies(t, func(t *testing.T, vip netip.Addr, a, b, client, late *machine) {
		a.Set(map[netip.Addr]Claim{vip: {Mine: true, Lifetime: time.Minute}})
		testenv.Until(t, "a has the address with a lifetime", func() bool { return a.lifetimeOf(t, vip) > 0 && a.lifetimeOf(t, vip) <= 60 })
		a.Set(map[netip.Addr]Claim{vip: {Mine: true}})
		a.stop()
		if got := a.lifetimeOf(t, vip); got != forever {
			t.Fatalf("lifetime = %d, want none", got)
		}
		wantServer(t, "the first connection", client.dial(t, vip), a)
		b.Set(map[netip.Addr]Claim{vip: {Mine: true, From: []netip.Addr{a.ip}}})
		testenv.Until(t, "b has the address", b.holds)
		wantServer(t, "the next connection", client.dial(t, vip), b)
		a.start(t, 0) // without servers, so it believes that it is the owner
		testenv.Until(t, "a lets go", func() bool { return a.lifetimeOf(t, vip) < 0 })
		wantServer(t, "a new client", late.dial(t, vip), b)
	})
}
