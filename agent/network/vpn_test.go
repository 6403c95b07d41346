package network

import (
	"net/netip"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// TestVPNWithOwnTable has Tailscale's layout: an address of /32, and routes only in table 52.
func TestVPNWithOwnTable(t *testing.T) {
	p := newPair(t)
	machine, peer := newNode(t, "peer")
	joinBy(t, "vpn", p.nsA, peer, "100.64.0.1/32", "100.64.0.2/32")
	shell(t, p.nsA, "ip route add 100.64.0.2 dev vpn table 52; ip rule add priority 5270 lookup 52")
	shell(t, peer, "ip route add 100.64.0.1 dev vpn; ip route add 192.0.2.0/24 via 100.64.0.1")
	check(t, p.a.SyncRoutes(t.Context(), p.a.nodes))

	web := service.Service{Name: service.Name{Name: "web"}, ClusterIP: ipOf("10.43.0.7"),
		Ports: []service.Port{{Name: "web", Protocol: unix.IPPROTO_TCP, Port: 80, NodePort: 30080}}}
	p.set(web, map[string]string{p.atA: "a"})
	p.sync(t)
	sees(t, "a peer, with the endpoint on that node", peer, "100.64.0.1:30080", "100.64.0.2")
	p.set(web, map[string]string{p.atB: "b"})
	p.sync(t)
	sees(t, "a peer, with the endpoint on another node", peer, "100.64.0.1:30080", "192.0.2.1")
	sees(t, "a pod", p.podA, serve(t, filepath.Join(machine.cfg.RunDir, "node"), netip.MustParseAddr("100.64.0.2")), "100.64.0.1")

	shell(t, p.nsB, "ip route add 100.64.0.2 via 192.0.2.1")
	if connects(peer, serve(t, filepath.Join(p.b.cfg.RunDir, "node"), netip.MustParseAddr("192.0.2.2"))) {
		t.Error("the node routes from the VPN into its LAN")
	}
}
