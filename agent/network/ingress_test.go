package network

import (
	"errors"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// askAsProxy connects with a socket of the proxy's user, and returns the source that the server saw.
func askAsProxy(ns netns.NsHandle, address string) (source string, err error) {
	err = inNetNS(ns, func() error {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		was, err := unix.SetfsuidRetUid(policy.ProxyUser)
		if err != nil {
			return err
		}
		c, err := net.DialTimeout("tcp", address, patience)
		if restored := unix.Setfsuid(was); err != nil || restored != nil {
			return errors.Join(err, restored)
		}
		defer c.Close()
		if err := c.SetReadDeadline(time.Now().Add(patience)); err != nil {
			return err
		}
		buf := make([]byte, 64)
		n, err := c.Read(buf)
		source = string(buf[:n])
		return err
	})
	return source, err
}

func TestALoopbackHostPortLeavesTheProxyItsPort(t *testing.T) {
	m := &Manager{v6: &stack{ipam: &ipam{}}, v4: &stack{ipam: &ipam{leases: map[string]*lease{"pod": {IP: netip.MustParseAddr("10.42.1.2"), Ports: []HostPort{
		{IP: netip.MustParseAddr("127.0.0.1"), Protocol: unix.IPPROTO_TCP, Port: 80}, {Protocol: unix.IPPROTO_TCP, Port: 443}}}}}}}
	if m.IsHostPort(80) || !m.IsHostPort(443) {
		t.Errorf("port 80 counts: %t, port 443: %t", m.IsHostPort(80), m.IsHostPort(443))
	}
}

func TestIngressProxyTraffic(t *testing.T) {
	p := newPair(t)
	onA, onB := ruled{policy.NewState()}, ruled{policy.NewState()}
	p.a.UsePolicies(onA)
	p.b.UsePolicies(onB)
	p.a.SetProxyPorts([]netip.AddrPort{netip.MustParseAddrPort("[::]:443")})
	onA.SetProxy(nft.IPv4, p.a.ProxyAddress(nft.IPv4))
	allow := func(rules ...policy.Rule) {
		name := service.Name{Namespace: "default", Name: "all"}
		for _, node := range []ruled{onA, onB} {
			node.SetPolicy(name, &policy.Policy{Name: name, Pods: labels.Everything(), In: &policy.Side{Rules: rules}})
		}
		p.sync(t)
	}
	allow()
	for _, pod := range []string{p.atA, p.atB} {
		if _, err := askAsProxy(p.nsA, pod); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("from the proxy to %s, which admits nobody: %v", pod, err)
		}
	}
	if _, err := ask(t, p.nsA, p.atA); err != nil {
		t.Errorf("a health probe: %v", err)
	}
	allow(policy.Rule{Peers: []policy.Peer{{Selected: "proxy", Proxy: true}}})
	if _, err := ask(t, p.nsA, p.atB); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("another process of the proxy's node: %v", err)
	}
	reachesPods := func() {
		t.Helper()
		for _, pod := range []string{p.atA, p.atB} {
			if source, err := askAsProxy(p.nsA, pod); err != nil || !strings.Contains(source, "10.42.1.255") {
				t.Errorf("from the proxy to %s, which names it: %q, %v", pod, source, err)
			}
		}
	}
	reachesPods()

	testenv.Program(t, "nft")
	serveAt(t, p.nsA, ":443", "proxy")
	serveAt(t, p.nsA, ":444", "other")
	shell(t, p.nsA, zones)
	openFirewall(t, p.a)
	if _, err := ask(t, p.street, "203.0.113.1:443"); err != nil || connects(p.street, "203.0.113.1:444") {
		t.Errorf("the firewall must admit the proxy's port and no other: %v", err)
	}
	reachesPods()
}
