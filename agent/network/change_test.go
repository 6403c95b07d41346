package network

import (
	"errors"
	"flag"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

var connections = flag.Int("connections", 2000, "how many are opened while Services change, and how many pairs of questions are asked")

// TestNoConnectionFailsWhileServicesChange: endpoints come and go without a pause,
// and every third time the agent is gone, and another one writes everything anew.
func TestNoConnectionFailsWhileServicesChange(t *testing.T) {
	p := newPair(t)
	web := service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7")}
	both := map[string]string{p.atA: "a", p.atB: "b"}
	p.set(web, both)
	p.sync(t)
	var wg sync.WaitGroup
	var done atomic.Int32
	for range 4 {
		wg.Go(func() {
			defer done.Add(1)
			if err := inNetNS(p.podA, func() error { return connect("10.43.0.7:80", *connections/4) }); err != nil {
				t.Error(err)
			}
		})
	}
	for i := 0; done.Load() < 4; i++ {
		if i%2 == 0 {
			p.set(web, map[string]string{p.atB: "b"})
		} else {
			p.set(web, both)
		}
		if i%3 == 2 {
			if err := p.a.v4.table.Close(); err != nil {
				t.Fatal(err)
			}
		}
		if err := p.a.SyncServices(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	wg.Wait()
}

// connect opens that many connections, one after the other, and waits for each one's answer.
func connect(to string, times int) error {
	answer := make([]byte, 64)
	for i := range times {
		c, err := net.DialTimeout("tcp4", to, patience)
		if err == nil {
			if err = c.SetReadDeadline(time.Now().Add(patience)); err == nil {
				_, err = c.Read(answer)
			}
			err = errors.Join(err, c.Close())
		}
		if err != nil {
			return fmt.Errorf("connection %d: %w", i, err)
		}
	}
	return nil
}

// TestFlushedRulesOfOthers: the table that an earlier agent has left, which belongs
// to nobody, is taken over, and from then on a flush of all rules breaks nothing.
func TestFlushedRulesOfOthers(t *testing.T) {
	p := newPair(t)
	if err := p.a.v4.table.Remove(); err != nil {
		t.Fatal(err)
	}
	old := nft.NewPlainWriter(tableName, int(p.nsA))
	if _, err := old.Sync(&nft.Table{Sets: []nft.Set{{Name: "pods", Key: []nft.Type{nft.Port}}}}); err != nil {
		t.Fatal(err)
	}
	if err := old.Close(); err != nil {
		t.Fatal(err)
	}
	web, last := service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7")}, netip.AddrPortFrom(p.ipB, 81).String()
	parrot(t, p.podB, last)
	p.set(web, map[string]string{last: "b"})
	p.sync(t)
	open := dial(t, p.podA, "10.43.0.7:80")
	p.set(web, map[string]string{p.atB: "b"})
	p.sync(t)
	if !p.a.v4.table.Owned() {
		t.Skip("before Linux 6.9 a table cannot outlive its owner")
	}
	flushRules(t, p.nsA)
	goesOn(t, open)
	if _, err := ask(t, p.podA, "10.43.0.7:80"); err != nil {
		t.Errorf("after a flush: %v", err)
	}
	if _, err := nft.NewWriter(tableName, int(p.nsA)).Sync(&nft.Table{}); !errors.Is(err, nft.ErrOwned) || !errors.Is(err, unix.EPERM) {
		t.Errorf("a second agent: %v, want ErrOwned", err)
	}
	if err := p.a.v4.table.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := ask(t, p.podA, "10.43.0.7:80"); err != nil {
		t.Errorf("without an agent: %v", err)
	}
}

// TestFlushedRulesComeBack: before Linux 6.9 a flush takes the table as well, and the
// next look writes it again.
func TestFlushedRulesComeBack(t *testing.T) {
	p := newPair(t)
	if err := p.a.v4.table.Remove(); err != nil {
		t.Fatal(err)
	}
	p.a.v4.table = nft.NewPlainWriter(tableName, int(p.nsA))
	p.set(service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7")}, map[string]string{p.atB: "b"})
	p.sync(t)
	flushRules(t, p.nsA)
	p.sync(t)
	if _, err := ask(t, p.podA, "10.43.0.7:80"); err != nil {
		t.Errorf("after a flush and a look: %v", err)
	}
	if err := p.a.v4.table.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := ask(t, p.podA, "10.43.0.7:80"); err != nil {
		t.Errorf("without an agent: %v", err)
	}
}

// flushRules does what "nft flush ruleset" does.
func flushRules(t *testing.T, node netns.NsHandle) {
	t.Helper()
	c, err := nftables.New(nftables.WithNetNSFd(int(node)))
	if err != nil {
		t.Fatal(err)
	}
	c.FlushRuleset()
	if err := c.Flush(); err != nil {
		t.Fatal(err)
	}
}

// TestManyEndpoints: a thousand behind one Service, and what is left of them. Some are in two
// slices, as for a moment when one is moved.
func TestManyEndpoints(t *testing.T) {
	p := newPair(t)
	p.answerAsMany(t)
	web := service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7")}
	slice := func(from, to int) *service.Slice {
		s := &service.Slice{Name: web.Name, Service: "web", Ports: []service.Port{{Name: "web", Protocol: unix.IPPROTO_TCP, Port: 80}}}
		for i := from; i < to; i++ {
			s.Endpoints = append(s.Endpoints, service.Endpoint{IP: netip.AddrFrom4([4]byte{10, 99, byte(i >> 8), byte(i)}), Ready: true})
		}
		return s
	}
	for _, c := range []struct {
		sticky  bool
		first   int // of a thousand
		answers func(different int) bool
	}{
		{false, 0, func(n int) bool { return n > 50 }}, {false, 500, func(n int) bool { return n > 50 }}, {false, 999, func(n int) bool { return n == 1 }},
		{true, 0, func(n int) bool { return n == 1 }}, {true, 500, func(n int) bool { return n == 1 }},
	} {
		web.Sticky = c.sticky
		p.set(web, nil)
		p.SetSlice(service.Name{Namespace: "default", Name: "all"}, slice(c.first, 1000))
		p.SetSlice(service.Name{Namespace: "default", Name: "some"}, slice(c.first, min(c.first+100, 1000)))
		p.sync(t)
		seen := map[string]bool{}
		for range 100 {
			got, err := ask(t, p.podA, "10.43.0.7:80")
			ip, _ := netip.ParseAddr(got)
			if least := netip.AddrFrom4([4]byte{10, 99, byte(c.first >> 8), byte(c.first)}); err != nil || ip.Less(least) {
				t.Fatalf("of the endpoints from %s on %q answers: %v", least, got, err)
			}
			seen[got] = true
		}
		if !c.answers(len(seen)) {
			t.Errorf("sticky %t, endpoints from number %d on: %d different ones answer 100 connections", c.sticky, c.first, len(seen))
		}
	}
}

// answerAsMany has the machine outside answer at port 80 of all addresses in 10.99.0.0/16, with
// the one that was called.
func (p *pair) answerAsMany(t *testing.T) {
	t.Helper()
	many := prefixNet(netip.MustParsePrefix("10.99.0.0/16"))
	route := func(ns netns.NsHandle, link string, r netlink.Route) {
		h, err := netlink.NewHandleAt(ns, unix.NETLINK_ROUTE)
		if err != nil {
			t.Fatal(err)
		}
		defer h.Close()
		l, err := h.LinkByName(link)
		if err != nil {
			t.Fatal(err)
		}
		r.Dst, r.LinkIndex = many, l.Attrs().Index
		if err := h.RouteAdd(&r); err != nil {
			t.Fatal(err)
		}
	}
	route(p.nsA, "street", netlink.Route{Gw: net.IPv4(203, 0, 113, 9)})
	route(p.street, "lo", netlink.Route{Type: unix.RTN_LOCAL, Table: unix.RT_TABLE_LOCAL, Scope: netlink.SCOPE_HOST})
	answerAt(t, p.street, "0.0.0.0:80", func(c net.Conn) string { return c.LocalAddr().(*net.TCPAddr).IP.String() })
}

// TestManyServices come in one transaction, whatever the limits of sockets are.
func TestManyServices(t *testing.T) {
	_, ns := newNode(t, "a")
	w := nft.NewWriter(tableName, int(ns))
	manyServices(10_000, 3).fill(t, w)
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
}
