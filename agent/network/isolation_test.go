package network

import (
	"errors"
	"fmt"
	"net/netip"
	"syscall"
	"testing"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

func TestIsolation(t *testing.T) {
	p := newPair(t)
	listen := func(ns netns.NsHandle, ip string) string {
		return serve(t, fmt.Sprint("/proc/self/fd/", int(ns)), netip.MustParseAddr(ip))
	}
	outside, ownNode, otherNode := listen(p.street, "203.0.113.9"), listen(p.nsA, "192.0.2.1"), listen(p.nsB, "192.0.2.2")
	const dns = "10.43.0.10:53"
	dnsServer := dnsNamespace(t, p.a, ipOf("10.43.0.10"))
	serveAt(t, dnsServer, dns, "cluster")
	echo(t, dnsServer, dns)
	p.set(service.Service{Name: service.Name{Name: "dns"}, Served: true, ClusterIP: ipOf("10.43.0.10"),
		Ports: []service.Port{{Protocol: unix.IPPROTO_UDP, Port: 53}, {Protocol: unix.IPPROTO_TCP, Port: 53}}}, nil)
	p.set(service.Service{Name: service.Name{Name: "billing"}, ClusterIP: ipOf("10.43.0.7")}, map[string]string{outside: ""})
	// The exemption admits the visitor to the cluster's addresses. It must not weaken the isolation.
	p.a.cfg.MasqueradeExempt = []netip.Prefix{netip.MustParsePrefix("203.0.113.9/32")}
	p.sync(t)
	from := func(ns netns.NsHandle, to string) func() error {
		return func() error {
			_, err := ask(t, ns, to)
			return err
		}
	}
	fromProxy := func(to string) func() error {
		return func() error {
			_, err := askAsProxy(p.nsA, to)
			return err
		}
	}
	connections := map[string]struct {
		connect func() error
		leaves  bool
	}{
		"a pod to the outside":             {from(p.podA, outside), true},
		"a pod to an endpoint outside":     {from(p.podA, "10.43.0.7:80"), true},
		"a visitor to an endpoint outside": {from(p.street, "10.43.0.7:80"), true},
		"the proxy to the outside":         {fromProxy(outside), true},
		"a pod to a pod":                   {from(p.podA, p.atB), false},
		"a pod to the cluster's DNS":       {from(p.podA, dns), false},
		"a pod to its node":                {from(p.podA, ownNode), false},
		"a pod to another node":            {from(p.podA, otherNode), false},
		"the proxy to a pod":               {fromProxy(p.atB), false},
		"a visitor to a pod":               {from(p.street, p.atA), false},
		"the node to a registry outside":   {from(p.nsA, outside), false},
	}
	for _, isolated := range []bool{false, true} {
		p.a.cfg.Isolated = isolated
		p.sync(t)
		talk(t, p.podA, dns).hears(t, dns)
		for name, c := range connections {
			err := c.connect()
			if isRefused := isolated && c.leaves; errors.Is(err, syscall.ECONNREFUSED) != isRefused || (!isRefused && err != nil) {
				t.Errorf("isolated: %v: %s: %v", isolated, name, err)
			}
		}
	}

	p.set(service.Service{Name: service.Name{Name: "kubernetes"}, ClusterIP: ipOf("10.43.0.1")}, map[string]string{outside: ""})
	p.sync(t)
	if err := from(p.podA, "10.43.0.1:80")(); err != nil {
		t.Errorf("a pod to a server that is no node: %v", err)
	}
}
