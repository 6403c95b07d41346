package network

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

func withNodePort(protocol uint8) service.Service {
	return service.Service{Name: service.Name{Name: "web"}, ClusterIP: ipOf("10.43.0.7"),
		Ports: []service.Port{{Name: "web", Protocol: protocol, Port: 80, NodePort: 30080}}}
}

func TestNodePortOnLoopback(t *testing.T) {
	const at = "127.0.0.1:30080"
	p := newPair(t)
	shell(t, p.nsA, "echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter")
	serveAt(t, p.nsA, "192.0.2.1:8080", "host network")
	web := withNodePort(unix.IPPROTO_TCP)
	for _, web.ExternalLocal = range []bool{false, true} {
		for endpoint, node := range map[string]string{p.atA: "a", p.atB: "b", "192.0.2.1:8080": "a"} {
			p.set(web, map[string]string{endpoint: node})
			p.sync(t)
			if _, err := ask(t, p.nsA, at); err != nil {
				t.Errorf("endpoint %s, policy Local %v: %v", endpoint, web.ExternalLocal, err)
			}
		}
	}
	p.set(web, nil)
	p.sync(t)
	if _, err := ask(t, p.nsA, at); !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("without endpoints: %v", err)
	}

	// A local client may get the node port's number as its source port.
	parrot(t, p.nsA, "127.0.0.1:5432")
	shell(t, p.nsA, "echo 30080 30080 >/proc/sys/net/ipv4/ip_local_port_range")
	goesOn(t, dial(t, p.nsA, "127.0.0.1:5432"))
	shell(t, p.nsA, "echo 32768 60999 >/proc/sys/net/ipv4/ip_local_port_range")

	endpoint := netip.AddrPortFrom(p.ipB, 5353).String()
	echo(t, p.podB, endpoint)
	p.set(withNodePort(unix.IPPROTO_UDP), map[string]string{endpoint: "b"})
	p.sync(t)
	talk(t, p.nsA, at).hears(t, endpoint)
}

// TestLoopbackStaysPrivate: neighbours and pods that route 127.0.0.1 to the node reach nothing
// there (CVE-2020-8558), whatever happens to the rules.
func TestLoopbackStaysPrivate(t *testing.T) {
	const private = "127.0.0.1:5432"
	p := newPair(t)
	p.set(withNodePort(unix.IPPROTO_TCP), map[string]string{p.atB: "b"})
	p.sync(t)
	serveAt(t, p.nsA, private, "private")
	others := map[string]netns.NsHandle{"a neighbour": p.street, "a pod": p.podA}
	for _, ns := range others {
		shell(t, ns, "ip addr del 127.0.0.1/8 dev lo; echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet")
	}
	check := func(when string) {
		t.Helper()
		for who, ns := range others {
			for _, to := range []string{private, "127.0.0.1:30080", gateway.String() + ":5432"} {
				if connects(ns, to) {
					t.Errorf("%s: %s reaches %s", when, who, to)
				}
			}
		}
	}
	check("with rules")
	if err := p.a.v4.table.Close(); err != nil {
		t.Fatal(err)
	}
	flushRules(t, p.nsA)
	check("after a flush")
	if err := p.a.Cleanup(t.Context()); err != nil {
		t.Fatal(err)
	}
	check("after cleanup")

	shell(t, p.nsA, "echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet")
	if _, err := ask(t, p.street, private); err != nil {
		t.Errorf("this test would not notice route_localnet: %v", err)
	}
}
