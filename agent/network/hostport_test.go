package network

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

func TestHostPorts(t *testing.T) {
	p := newPair(t)
	tcp := func(ip string, port uint16) HostPort {
		return HostPort{IP: netip.MustParseAddr(ip), Protocol: unix.IPPROTO_TCP, Port: port, PodPort: 8080}
	}
	add := func(uid string, h HostPort) (netip.Addr, error) {
		path, ip, err := p.a.AddPod(t.Context(), uid, h)
		if err != nil {
			return ip, err
		}
		ns, err := netns.GetFromPath(path)
		if err != nil {
			t.Fatal(err)
		}
		defer ns.Close()
		serveAt(t, ns, netip.AddrPortFrom(ip, 8080).String(), uid)
		return ip, nil
	}
	for uid, h := range map[string]HostPort{"all": tcp("0.0.0.0", 8080), "one": tcp("192.0.2.1", 9090), "local": tcp("127.0.0.1", 9090)} {
		if _, err := add(uid, h); err != nil {
			t.Fatal(err)
		}
	}
	p.sync(t)
	for _, c := range []struct {
		who, at, want string
		from          netns.NsHandle
	}{
		{"outside", "203.0.113.1:8080", "all", p.street},
		{"outside", "192.0.2.1:8080", "all", p.street},
		{"outside", "192.0.2.1:9090", "one", p.street},
		{"the node", "192.0.2.1:8080", "all", p.nsA},
		{"a pod", "192.0.2.1:9090", "one", p.podA},
		{"a pod of another node", "192.0.2.1:9090", "one", p.podB},
	} {
		if got, err := ask(t, c.from, c.at); err != nil || got != c.want {
			t.Errorf("%s at %s: %q, want %q: %v", c.who, c.at, got, c.want, err)
		}
	}
	var got string
	err := inNetNS(p.nsA, func() error {
		d := net.Dialer{Timeout: patience, LocalAddr: &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}}
		c, err := d.DialContext(context.Background(), "tcp4", "127.0.0.1:9090")
		if err != nil {
			return err
		}
		defer c.Close()
		if err := c.SetReadDeadline(time.Now().Add(patience)); err != nil {
			return err
		}
		buffer := make([]byte, 16)
		n, err := c.Read(buffer)
		got = string(buffer[:n])
		return err
	})
	if err != nil || got != "local" {
		t.Errorf("the node at its loopback address: %q, %v", got, err)
	}

	// A program of the node keeps its port, and other machines their addresses.
	taken := serve(t, filepath.Join(p.a.cfg.RunDir, "node"), netip.MustParseAddr("192.0.2.1"))
	for uid, h := range map[string]HostPort{
		"taken": tcp("0.0.0.0", netip.MustParseAddrPort(taken).Port()), "foreign": tcp("192.0.2.2", 80),
	} {
		if _, err := add(uid, h); !errors.Is(err, ErrPortTaken) {
			t.Errorf("%s: error %v, want ErrPortTaken", uid, err)
		}
	}

	// They outlive the agent, and end with the pod.
	if err := p.a.v4.table.Close(); err != nil {
		t.Fatal(err)
	}
	again := reopen(t, p.a.cfg.RunDir, "a", p.nsA)
	again.UseServices(p.known)
	if err := errors.Join(again.Configure(netip.MustParsePrefix("10.42.1.0/24")), again.SyncRoutes(t.Context(), nil), again.SyncRules(t.Context())); err != nil {
		t.Fatal(err)
	}
	if got, err := ask(t, p.street, "192.0.2.1:9090"); err != nil || got != "one" {
		t.Errorf("after a restart: %q, %v", got, err)
	}
	if err := errors.Join(again.RemovePod(t.Context(), "one"), again.SyncServices(t.Context())); err != nil {
		t.Fatal(err)
	}
	if got, err := ask(t, p.street, "192.0.2.1:9090"); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("after its pod is gone: %q, %v", got, err)
	}
	if err := again.v4.table.Close(); err != nil {
		t.Fatal(err)
	}
}

// serveAt answers TCP connections with a text.
func serveAt(t *testing.T, ns netns.NsHandle, at, text string) {
	t.Helper()
	answerAt(t, ns, at, func(net.Conn) string { return text })
}

// answerAt answers each TCP connection with a text.
func answerAt(t *testing.T, ns netns.NsHandle, at string, text func(net.Conn) string) {
	t.Helper()
	var l net.Listener
	if err := inNetNS(ns, func() (err error) { l, err = net.Listen("tcp", at); return err }); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			if _, err := c.Write([]byte(text(c))); err != nil {
				t.Log(err)
			}
			c.Close()
		}
	}()
}

// TestLoopbackHostPort leads the node's own programs to a pod, whatever they say, and
// nobody else.
func TestLoopbackHostPort(t *testing.T) {
	p := newPair(t)
	here := netip.MustParseAddr("127.0.0.1")
	path, ip, err := p.a.AddPod(t.Context(), "local", HostPort{IP: here, Protocol: unix.IPPROTO_TCP, Port: 9090, PodPort: 8080},
		HostPort{IP: here, Protocol: unix.IPPROTO_UDP, Port: 9090, PodPort: 5353})
	if err != nil {
		t.Fatal(err)
	}
	ns, err := netns.GetFromPath(path)
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	parrot(t, ns, netip.AddrPortFrom(ip, 8080).String())
	echo(t, ns, netip.AddrPortFrom(ip, 5353).String())
	p.sync(t)
	c := dial(t, p.nsA, "127.0.0.1:9090")
	said := bytes.Repeat([]byte("hello "), 100_000) // more than a packet
	go func() {
		if _, err := c.Write(said); err != nil {
			t.Error(err)
		}
	}()
	heard := make([]byte, len(said))
	if _, err := io.ReadFull(c, heard); err != nil || !bytes.Equal(heard, said) {
		t.Errorf("heard something else: %v", err)
	}
	talk(t, p.nsA, "127.0.0.1:9090").hears(t, netip.AddrPortFrom(ip, 5353).String())
	for who, from := range map[string]netns.NsHandle{"a pod": p.podA, "a client outside": p.street} {
		for _, at := range []string{"127.0.0.1:9090", "203.0.113.1:9090"} {
			if _, err := ask(t, from, at); !errors.Is(err, unix.ECONNREFUSED) {
				t.Errorf("%s at %s: %v", who, at, err)
			}
		}
	}
	if err := errors.Join(p.a.RemovePod(t.Context(), "local"), p.a.SyncServices(t.Context())); err != nil {
		t.Fatal(err)
	}
	if _, err := ask(t, p.nsA, "127.0.0.1:9090"); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("after the pod is gone: %v", err)
	}
}

// parrot answers TCP connections with what they say, for as long as they like.
func parrot(t *testing.T, ns netns.NsHandle, at string) {
	t.Helper()
	var l net.Listener
	if err := inNetNS(ns, func() (err error) { l, err = net.Listen("tcp", at); return err }); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				_, _ = io.Copy(c, c) // until the client has enough
				c.Close()
			}()
		}
	}()
}

// goesOn says something to a parrot over an open connection, and waits for its answer.
func goesOn(t *testing.T, c net.Conn) {
	t.Helper()
	heard := make([]byte, 12)
	_, err := c.Write([]byte("still there?"))
	if err == nil {
		err = c.SetReadDeadline(time.Now().Add(patience))
	}
	if err == nil {
		_, err = io.ReadFull(c, heard)
	}
	if err != nil {
		t.Errorf("an open connection to %s: %v", c.RemoteAddr(), err)
	}
}

// dial opens a connection that stays until the test ends.
func dial(t *testing.T, ns netns.NsHandle, to string) net.Conn {
	t.Helper()
	var c net.Conn
	if err := inNetNS(ns, func() (err error) { c, err = net.DialTimeout("tcp", to, patience); return err }); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestWildcardHostPortIsAtLocalhostIfFree(t *testing.T) {
	p := newPair(t)
	serveAt(t, p.nsA, "127.0.0.1:9093", "the node")
	_, _, err := p.a.AddPod(t.Context(), "web",
		HostPort{Protocol: unix.IPPROTO_TCP, Port: 9091, PodPort: 8080},
		HostPort{IP: netip.IPv4Unspecified(), Protocol: unix.IPPROTO_TCP, Port: 9092, PodPort: 8080},
		HostPort{Protocol: unix.IPPROTO_TCP, Port: 9093, PodPort: 8080})
	check(t, err)
	pod, _ := addPod(t, p.a, "web")
	serveAt(t, pod, ":8080", "the pod")
	p.sync(t)
	for at, want := range map[string]string{
		"127.0.0.1:9091": "the pod", "127.0.0.1:9092": "the pod", "127.0.0.1:9093": "the node", "192.0.2.1:9093": "the pod",
	} {
		if got, err := ask(t, p.nsA, at); err != nil || got != want {
			t.Errorf("%s: %q, want %q: %v", at, got, want, err)
		}
	}
}
