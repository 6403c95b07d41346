package lifecycle

import (
	"net"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
)

// TestClusterUpBringsNodesBack replaces the only server while one worker runs and another is unplugged.
//
//gate:release operations
func TestClusterUpBringsNodesBack(t *testing.T) {
	s := newSite(t, "a", "b", "awake", "away")
	laptop, awake, away := s.laptop, s.hosts["awake"], s.hosts["away"]
	laptop.ok("sheepctl cluster up --servers a --workers awake,away")
	kept := []func(){laptop.runPod("one", awake), laptop.runPod("two", away)}
	sameAgent := awake.unchanged(daemons)
	sameIdentity := away.unchanged("cat /var/lib/shepherd/agent/agent.key")
	must(t, away.Unplug())

	laptop.ok("sheepctl cluster replace a b --yes", "may know none of the remaining servers: away. ", "`sheepctl cluster up`", "b has replaced a")
	laptop.ok("sheepctl get --raw /api/v1/nodes/awake/proxy/healthz")
	must(t, away.Plug())
	laptop.await("sheepctl doctor | grep 'node/away.*knows no live server'")
	away.await("journalctl -u shepherd-agent | grep 'knows no live server.*sheepctl cluster up'")

	untouched := away.unchanged(daemons + "; cat /etc/shepherd/agent.yaml")
	laptop.ok("sheepctl cluster up --dry-run", "agent away knows no live server")
	untouched()
	laptop.ok("sheepctl cluster up", "agent away knows no live server", "all listed machines are healthy")
	laptop.runPod("three", away)
	for _, check := range append(kept, sameAgent, sameIdentity) {
		check()
	}
	untouched = away.unchanged(daemons + "; cat /etc/shepherd/agent.yaml")
	laptop.ok("sheepctl cluster up")
	untouched()
}

// TestMoveToAnotherSubnet also has a worker without a server, which the page's `cluster up` must bring back.
//
//gate:release operations
func TestMoveToAnotherSubnet(t *testing.T) {
	s := newSite(t, "a", "b", "c", "d")
	laptop := s.laptop
	laptop.ok("sheepctl cluster up a,b,c,d --vip " + clusterVIP)
	kept := []func(){laptop.runPod("web", s.hosts["d"]), laptop.runPod("beside", s.hosts["b"])}
	laptop.ok("sheepctl expose pod web --port=80 --target-port=8080; echo " + clusterVIP + " web.internal >>/etc/hosts")
	laptop.ok("sheepctl publish web web.internal")
	laptop.await("curl -ksSf https://web.internal")

	laptop.moveToSubnet("10.77.0.")
	for _, h := range s.hosts {
		h.moveToSubnet("10.77.0.")
	}
	laptop.ok("sed -i 's/10.99.0./10.77.0./' .ssh/config .ssh/known_hosts")
	ownServers := before("cluster up", func() {
		for _, name := range []string{"a", "b", "c"} {
			s.hosts["a"].await("sheepctl --context a get --raw /api/v1/nodes/" + name + "/proxy/healthz")
		}
	})
	s.follow("how-to/change-addresses.md#Move to another subnet", ownServers, replace("a,b,c", "a,b,c,d"))
	laptop.ok("sheepctl "+currentServer, "https://10.77.0.50:9876")
	laptop.ok("sheepctl logs web")
	for _, check := range kept {
		check()
	}
	laptop.await("! sheepctl doctor | grep '^failed'")
}

// moveToSubnet gives the machine the same number in another /24, with a new default route.
func (h *host) moveToSubnet(prefix string) {
	ip := prefix + h.IP[strings.LastIndexByte(h.IP, '.')+1:]
	h.editLink(func(links *netlink.Handle, eth netlink.Link) {
		mask := net.CIDRMask(24, 32)
		must(h.t, links.AddrDel(eth, &netlink.Addr{IPNet: &net.IPNet{IP: net.ParseIP(h.IP), Mask: mask}}))
		must(h.t, links.AddrAdd(eth, &netlink.Addr{IPNet: &net.IPNet{IP: net.ParseIP(ip), Mask: mask}}))
		must(h.t, links.RouteReplace(&netlink.Route{LinkIndex: eth.Attrs().Index, Gw: net.ParseIP(prefix + "254")}))
	})
	h.IP = ip
}

// TestStrandedNodeGetsNewSettings lets one `cluster up` bring a node back, and change its settings.
//
//gate:release operations
func TestStrandedNodeGetsNewSettings(t *testing.T) {
	s := newSite(t, "a", "b", "away")
	laptop, away := s.laptop, s.hosts["away"]
	laptop.ok("sheepctl cluster up --servers a --workers away")
	kept := laptop.runPod("one", away)
	must(t, away.Unplug())
	laptop.ok("sheepctl cluster replace a b --yes")
	must(t, away.Plug())

	laptop.ok(`sheepctl cluster describe >cluster.yaml; echo 'worker-settings: {node-labels: rack=2}' >>cluster.yaml`)
	laptop.ok("sheepctl cluster up -f cluster.yaml", "agent away knows no live server", "agent away is healthy with the new settings")
	away.ok("cat /etc/shepherd/agent.yaml", s.hosts["b"].IP+":9876", "rack=2")
	kept()
}
