package lifecycle

import (
	"net"
	"testing"

	"github.com/vishvananda/netlink"
)

// TestOnlyTheClusterReachesItsAddresses makes the laptop another customer of the subnet.
//
//gate:release operations
func TestOnlyTheClusterReachesItsAddresses(t *testing.T) {
	s := newSite(t, "a", "b")
	laptop, a, b := s.laptop, s.hosts["a"], s.hosts["b"]
	laptop.ok("sheepctl cluster up a,b")
	laptop.runPod("web", a)
	pod := laptop.ok("sheepctl get pod web -o jsonpath={.status.podIP}")
	service := laptop.ok("sheepctl expose pod web --port 8080 -o jsonpath={.spec.clusterIP}")
	get := func(ip string) string { return "curl -sS -m 2 http://" + ip + ":8080/healthz" }
	b.await(get(service))

	const second = "10.99.0.77"
	b.editLink(func(links *netlink.Handle, eth netlink.Link) {
		must(t, links.AddrAdd(eth, &netlink.Addr{IPNet: netlink.NewIPNet(net.ParseIP(second))}))
	})
	b.await(get(pod) + " --interface " + second)

	laptop.editLink(func(links *netlink.Handle, _ netlink.Link) {
		podsAndServices := &net.IPNet{IP: net.IPv4(10, 42, 0, 0).To4(), Mask: net.CIDRMask(15, 32)}
		must(t, links.RouteAdd(&netlink.Route{Dst: podsAndServices, Gw: net.ParseIP(a.IP)}))
	})
	laptop.fails(get(service), "timed out")
	laptop.fails(get(pod), "timed out")
	laptop.ok("sheepctl doctor | grep refused", "from "+laptop.IP)
	laptop.fails("sheepctl doctor | grep -F " + second)

	a.ok("echo 'masquerade-exempt: " + laptop.IP + "/32' >>/etc/shepherd/agent.yaml; systemctl restart shepherd-agent")
	laptop.await(get(service))
	laptop.ok(get(pod))
}
