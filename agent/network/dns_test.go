package network

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

func dnsNamespace(t *testing.T, m *Manager, address netip.Addr) netns.NsHandle {
	t.Helper()
	path, _, err := m.DNSNamespace(t.Context(), address)
	check(t, err)
	ns, err := netns.GetFromPath(path)
	check(t, err)
	t.Cleanup(func() { ns.Close() })
	return ns
}

func TestDNSBesideAnotherServer(t *testing.T) {
	for _, server := range []netip.Addr{ipOf("10.43.0.10"), ipOf("fd43::a")} {
		t.Run(server.String(), func(t *testing.T) {
			p := newNodes(t, "192.0.2.%d/24", "2001:db8::%d/64")
			check(t, p.configure(t, cidr4, "192.0.2.%d", cidr6, "2001:db8::%d"))
			pod, _ := addPod(t, p.a, "client")
			const other = ":53"
			echo(t, p.nsA, other)
			serveAt(t, p.nsA, other, "other")

			at, ns := netip.AddrPortFrom(server, 53).String(), dnsNamespace(t, p.a, server)
			echo(t, ns, at)
			serveAt(t, ns, at, "cluster")
			dns := service.Service{Name: service.Name{Name: "dns"}, Served: true,
				Ports: []service.Port{{Protocol: unix.IPPROTO_UDP, Port: 53}, {Protocol: unix.IPPROTO_TCP, Port: 53}}}
			if server.Is4() {
				dns.ClusterIP = server
			} else {
				dns.ClusterIP6 = server
			}
			p.set(dns, nil)
			bothServe := func(when string) {
				t.Helper()
				for _, from := range []netns.NsHandle{pod, p.nsA} {
					talk(t, from, at).hears(t, at)
					sees(t, when, from, at, "cluster")
				}
				talk(t, p.nsB, "192.0.2.1:53").hears(t, other)
				sees(t, when, p.nsB, "[2001:db8::1]:53", "other")
			}

			rules, name := ruled{policy.NewState()}, service.Name{Namespace: "default", Name: "deny"}
			rules.SetPolicy(name, &policy.Policy{Name: name, Pods: labels.Everything(), In: &policy.Side{}, Out: &policy.Side{}})
			p.a.UsePolicies(rules)
			p.sync(t)
			if connects(pod, "192.0.2.2:80") {
				t.Fatal("the policy denies nothing")
			}
			bothServe("under a policy that denies all")

			check(t, p.a.v4.table.Remove(), p.a.v6.table.Remove())
			bothServe("without rules")
		})
	}
}

func TestDNSNamespaceFollowsItsAddress(t *testing.T) {
	p := newPair(t)
	names := p.answerNames(t)

	// The next agent keeps the namespace, but cannot know whose rules the kernel has.
	again := reopen(t, p.a.cfg.RunDir, "a", p.nsA)
	if _, reachable, err := again.DNSNamespace(t.Context(), ipOf("10.43.0.10")); err != nil || reachable {
		t.Errorf("before the first sync: reachable is %t, %v", reachable, err)
	}
	talk(t, p.podA, names).hears(t, names)

	check(t, p.a.deleteLink(linkName(dnsUID)))
	if _, reachable, err := p.a.DNSNamespace(t.Context(), ipOf("10.43.0.10")); err != nil || !reachable {
		t.Errorf("after the link was deleted: reachable is %t, %v", reachable, err)
	}
	talk(t, p.podA, names).hears(t, names)

	routed := func() (addresses []netip.Addr) {
		node, err := p.a.handle()
		check(t, err)
		defer node.Close()
		routes, err := ownRoutes(node, p.a.v4.family)
		check(t, err)
		for _, r := range routes {
			if ip := addrOf(r.Dst.IP); p.within.Contains(ip) && ip != p.within.Addr() {
				addresses = append(addresses, ip)
			}
		}
		return addresses
	}
	dnsNamespace(t, again, ipOf("10.43.0.11"))
	if got := routed(); len(got) != 1 || got[0] != ipOf("10.43.0.11") {
		t.Errorf("after a change of the address, there are routes to %v", got)
	}
	path, _, err := again.DNSNamespace(t.Context(), netip.Addr{})
	if got := routed(); err != nil || len(got) > 0 || isNetNS(path) {
		t.Errorf("after the removal: routes to %v, namespace %t, %v", got, isNetNS(path), err)
	}
}
