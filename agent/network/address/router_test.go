package address

import (
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
)

func TestRouterThatRepliesForItsSubnetIsNoConflict(t *testing.T) {
	other := macAddr{2, 0, 0, 0, 0, 7}
	for name, tc := range map[string]struct {
		neighbours []string // that have the other MAC address
		gateway    string
		want       string
	}{
		"an unknown host":                {want: other.String()},
		"a host with an address":         {neighbours: []string{"192.0.2.7", shared.String()}, gateway: "192.0.2.254", want: other.String()},
		"the gateway's address as a VIP": {neighbours: []string{shared.String()}, gateway: shared.String(), want: other.String()},
		"the gateway":                    {neighbours: []string{"192.0.2.254"}, gateway: "192.0.2.254"},
		"a router between the nodes":     {neighbours: []string{"192.0.2.2", "192.0.2.3"}},
	} {
		t.Run(name, func(t *testing.T) {
			with(t, newLAN(t).plug(t, "a").ns, func(node *netlink.Handle) error {
				machine, err := readLinks(node)
				if err != nil {
					return err
				}
				iface, err := machine.find(shared)
				if err != nil {
					return err
				}
				for _, ip := range tc.neighbours {
					entry := &netlink.Neigh{LinkIndex: iface.index, IP: net.ParseIP(ip), HardwareAddr: other[:], State: netlink.NUD_PERMANENT}
					err = errors.Join(err, node.NeighSet(entry))
				}
				if tc.gateway != "" {
					err = errors.Join(err, node.RouteAdd(&netlink.Route{LinkIndex: iface.index, Gw: net.ParseIP(tc.gateway)}))
				}
				v := &vipState{claim: claim{Claim: Claim{Mine: true}, addr: shared, mac: iface.mac, held: true}, iface: iface}
				loop := &eventLoop{Keeper: &Keeper{}, node: node, claims: map[netip.Addr]*vipState{shared: v}}
				reply := linkEvent{segment: iface.segment, packet: packet{from: other, sender: shared, target: iface.ip}}
				for second := range int64(20) {
					loop.receive(time.Unix(second, 0), reply)
					if loop.publish(); tc.want == "" && loop.Conflict(shared) != "" {
						t.Fatalf("a conflict after %d s", second)
					}
				}
				if got := loop.Conflict(shared); got != tc.want {
					t.Errorf("conflict with %q, want %q", got, tc.want)
				}
				return err
			})
		})
	}
}
