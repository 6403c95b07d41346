package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// TestLoadBalancerTakesSomeCallers asks the kernel what the planner's tests work out. The
// Service's other addresses take everybody.
func TestLoadBalancerTakesSomeCallers(t *testing.T) {
	p := newPair(t)
	web := service.Service{Name: service.Name{Namespace: "default", Name: "web"}, ClusterIP: ipOf("10.43.0.7"), Balancers: []netip.Addr{ipOf("203.0.113.1")}}
	const balancer, cluster = "203.0.113.1:80", "10.43.0.7:80"
	for _, c := range []struct {
		callers           []netip.Prefix
		street, pod, node bool
	}{
		{nil, true, true, true},
		{[]netip.Prefix{netip.MustParsePrefix("203.0.113.8/30")}, true, false, false},
		{[]netip.Prefix{netip.MustParsePrefix("203.0.113.10/31"), netip.MustParsePrefix("10.42.0.0/16")}, false, true, false},
		{[]netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}, false, false, true},
		{[]netip.Prefix{}, false, false, false},
	} {
		web.Callers = c.callers
		p.set(web, map[string]string{p.atB: "b"})
		p.sync(t)
		for who, from := range map[string]struct {
			ns   netns.NsHandle
			may  bool
			also string
		}{"a client outside": {p.street, c.street, ""}, "a pod": {p.podA, c.pod, cluster}, "the node that holds it": {p.nsA, c.node, cluster}} {
			if _, err := ask(t, from.ns, balancer); from.may && err != nil || !from.may && !errors.Is(err, unix.ECONNREFUSED) {
				t.Errorf("only for %v: %s: %v", c.callers, who, err)
			}
			if from.also != "" {
				if _, err := ask(t, from.ns, from.also); err != nil {
					t.Errorf("only for %v: %s at the cluster IP: %v", c.callers, who, err)
				}
			}
		}
	}
}

// answerNames has node a answer at the name server's address, as the responder does, and
// returns that.
func (p *pair) answerNames(t *testing.T) string {
	t.Helper()
	at := netip.AddrPortFrom(netip.MustParseAddr("10.43.0.10"), 53)
	echo(t, dnsNamespace(t, p.a, at.Addr()), at.String())
	p.set(service.Service{Name: service.Name{Namespace: "kube-system", Name: "kube-dns"}, ClusterIP: at.Addr(), Served: true,
		Ports: []service.Port{{Name: "dns", Protocol: unix.IPPROTO_UDP, Port: 53}}}, nil)
	p.sync(t)
	return at.String()
}

// TestNamesAreNotForStrangers: the name server's address is on each node, and a machine beside
// it knows the way there.
func TestNamesAreNotForStrangers(t *testing.T) {
	p := newPair(t)
	names := p.answerNames(t)
	for _, from := range []netns.NsHandle{p.podA, p.nsA} {
		talk(t, from, names).hears(t, names)
	}
	if got, err := talk(t, p.street, names).ask(); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a query from outside the cluster: %q, %v, want a timeout", got, err)
	}
}

// TestQuestionsInPairs: resolvers ask for both kinds of addresses at once, from one socket. If
// the kernel tracked that as a connection, it would drop one of the two now and then, and the
// program would wait for 5 s.
func TestQuestionsInPairs(t *testing.T) {
	p := newPair(t)
	names := p.answerNames(t)
	talk(t, p.podA, names).hears(t, names)
	if err := inNetNS(p.podA, func() error {
		for i := range *connections {
			if err := askTwice(names); err != nil {
				return fmt.Errorf("pair %d: %w", i, err)
			}
		}
		return nil
	}); err != nil {
		t.Error(err)
	}
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: int(p.nsA)})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	tracked := 0
	if err := listFlows(c, unix.AF_INET, filterFor(service.Front{IP: ipOf("10.43.0.10"), Protocol: unix.IPPROTO_UDP, Port: 53}), func([]byte) { tracked++ }); err != nil || tracked > 0 {
		t.Errorf("the kernel tracks %d questions: %v", tracked, err)
	}
}

// askTwice sends two questions from a new socket before it waits for their answers.
func askTwice(server string) error {
	c, err := net.Dial("udp4", server)
	if err != nil {
		return err
	}
	defer c.Close()
	for range 2 {
		if _, err := c.Write([]byte("?")); err != nil {
			return err
		}
	}
	if err := c.SetReadDeadline(time.Now().Add(patience)); err != nil {
		return err
	}
	answer := make([]byte, 64)
	for range 2 {
		if _, err := c.Read(answer); err != nil {
			return err
		}
	}
	return nil
}
