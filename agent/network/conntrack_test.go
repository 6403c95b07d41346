package network

import (
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/mdlayher/netlink"
	rtnetlink "github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// echo answers UDP with who it is.
func echo(t *testing.T, ns netns.NsHandle, at string) {
	t.Helper()
	var c net.PacketConn
	err := inNetNS(ns, func() (err error) {
		c, err = net.ListenPacket("udp", at)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	go func() {
		buffer := make([]byte, 64)
		for {
			_, from, err := c.ReadFrom(buffer)
			if err != nil {
				return
			}
			if _, err := c.WriteTo([]byte(at), from); err != nil {
				return
			}
		}
	}()
}

// talker is a client of UDP that keeps its socket.
type talker struct{ net.Conn }

func talk(t *testing.T, ns netns.NsHandle, to string) talker {
	t.Helper()
	var c net.Conn
	if err := inNetNS(ns, func() (err error) { c, err = net.Dial("udp", to); return err }); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return talker{c}
}

// ask sends one packet and returns who answers.
func (c talker) ask() (string, error) { return c.askWithin(time.Second) }

func (c talker) askWithin(limit time.Duration) (string, error) {
	if _, err := c.Write([]byte("?")); err != nil {
		return "", err
	}
	buffer := make([]byte, 64)
	if err := c.SetReadDeadline(time.Now().Add(limit)); err != nil {
		return "", err
	}
	n, err := c.Read(buffer)
	return string(buffer[:n]), err
}

// answerer goes on asking until somebody answers, and returns who: the first packets on a
// new cable may get lost.
func (c talker) answerer(t *testing.T) string {
	t.Helper()
	for range 20 {
		if got, err := c.ask(); err == nil {
			return got
		}
	}
	t.Fatal("nobody answers")
	return ""
}

// hears goes on asking until the answer is want.
func (c talker) hears(t *testing.T, want string) {
	t.Helper()
	var got string
	var err error
	for range 20 {
		if got, err = c.ask(); err == nil && got == want {
			return
		}
	}
	t.Errorf("%s answers, want %s: %v", got, want, err)
}

// isRefused goes on asking until the client is told that nobody answers.
func (c talker) isRefused(t *testing.T) {
	t.Helper()
	for range 20 {
		if _, err := c.ask(); errors.Is(err, unix.ECONNREFUSED) {
			return
		}
	}
	t.Error("a client of nobody is not told")
}

func TestUDPClientKeepsItsSocket(t *testing.T) {
	p := newPair(t)
	atA, atB := netip.AddrPortFrom(p.ipA, 5353).String(), netip.AddrPortFrom(p.ipB, 5353).String()
	echo(t, p.podA, atA)
	echo(t, p.podB, atB)
	dns := service.Service{Name: service.Name{Namespace: "default", Name: "dns"}, ClusterIP: ipOf("10.43.0.8"),
		Ports: []service.Port{{Name: "dns", Protocol: unix.IPPROTO_UDP, Port: 53, NodePort: 30053}}}
	early := talk(t, p.street, "203.0.113.1:30053")
	if got, err := early.ask(); err == nil {
		t.Fatalf("%s answers before there is a Service", got)
	}
	p.set(dns, map[string]string{atA: "a"})
	p.sync(t)
	early.hears(t, atA)
	client := talk(t, p.podB, "10.43.0.8:53")
	client.hears(t, atA)
	p.set(dns, map[string]string{atB: "b"})
	p.sync(t)
	client.hears(t, atB)
	early.hears(t, atB)
	p.set(dns, nil)
	p.sync(t)
	client.isRefused(t)
	p.set(dns, map[string]string{atA: "a"})
	p.sync(t)
	if got, err := client.askWithin(patience); err != nil || got != atA {
		t.Errorf("the first packet after an endpoint came is answered by %q, not by %s: %v", got, atA, err)
	}
	early.hears(t, atA)

	// The port goes, and its endpoint stays.
	other := dns
	other.Ports = []service.Port{{Name: "dns", Protocol: unix.IPPROTO_TCP, Port: 53, NodePort: 30053}}
	p.set(other, map[string]string{atA: "a"})
	p.sync(t)
	client.isRefused(t)
	if got, err := early.ask(); err == nil {
		t.Errorf("%s answers at a node port that is gone", got)
	}
	p.set(dns, map[string]string{atA: "a"})
	p.sync(t)
	client.hears(t, atA)

	// The endpoint goes while there is no agent.
	if err := p.b.v4.table.Close(); err != nil {
		t.Fatal(err)
	}
	next := reopen(t, p.b.cfg.RunDir, "b", p.nsB)
	next.UseServices(p.known)
	p.set(dns, map[string]string{atB: "b"})
	if err := errors.Join(next.Configure(netip.MustParsePrefix("10.42.2.0/24")),
		next.SyncRoutes(t.Context(), []NodeRoute{{PodCIDR: netip.MustParsePrefix("10.42.1.0/24"), NodeIP: ipOf("192.0.2.1")}}),
		next.SyncRules(t.Context())); err != nil {
		t.Fatal(err)
	}
	client.hears(t, atB)
	if err := next.v4.table.Close(); err != nil {
		t.Fatal(err)
	}
}

// TestConnectingToADeadEndpoint: who tries to connect when it is noticed gets to
// another one, without an error.
func TestConnectingToADeadEndpoint(t *testing.T) {
	p := newPair(t)
	h, err := rtnetlink.NewHandleAt(p.nsA, unix.NETLINK_ROUTE)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	cable, err := h.LinkByName("cable")
	if err != nil {
		t.Fatal(err)
	}
	dead := netip.MustParseAddr("192.0.2.77")
	if err := h.NeighSet(neighbour(cable, dead, net.HardwareAddr{2, 0, 0, 0, 0, 1})); err != nil {
		t.Fatal(err)
	}
	web := service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7")}
	p.set(web, map[string]string{"192.0.2.77:80": ""})
	p.sync(t)
	done := make(chan error, 1)
	go func() {
		done <- inNetNS(p.podA, func() error {
			c, err := net.DialTimeout("tcp", "10.43.0.7:80", patience)
			if err == nil {
				err = c.Close()
			}
			return err
		})
	}()
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: int(p.nsA)})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for tries := false; !tries; {
		front := service.Front{IP: ipOf("10.43.0.7"), Protocol: unix.IPPROTO_TCP, Port: 80}
		if err := listFlows(c, unix.AF_INET, filterFor(front), func([]byte) { tries = true }); err != nil {
			t.Fatal(err)
		}
		select {
		case err := <-done:
			t.Fatal("it does not try any more: ", err)
		default:
		}
	}
	p.set(web, map[string]string{p.atB: "b"})
	p.sync(t)
	if err := <-done; err != nil {
		t.Error(err)
	}
}
