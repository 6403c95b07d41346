package address

import (
	"bytes"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"

	"github.com/shepherd-project/shepherd/agent/network/listing"
)

// dismissRouter ends a conflict with a router that replies for its whole subnet, as in a cloud or on a LAN with
// isolated ports. It does not have the VIP, and only the probes of other nodes show whether it delivers that.
func (loop *eventLoop) dismissRouter(v *vipState) {
	if !v.rival.isConflict() || v.rival.isHost {
		return
	}
	switch isRouter, err := loop.repliesForOthers(v, v.rival.mac); {
	case err != nil: // its next packet repeats this
		loop.report(v, &v.claimErr, err)
	case isRouter:
		v.router, v.rival = v.rival.mac, rival{}
	default:
		v.rival.isHost = true
	}
}

// repliesForOthers reports whether a MAC address is that of the default gateway, or of several neighbours.
func (loop *eventLoop) repliesForOthers(v *vipState, mac macAddr) (bool, error) {
	family := netlink.FAMILY_V6
	if v.addr.Is4() {
		family = netlink.FAMILY_V4
	}
	neighbours, err := listing.Whole(func() ([]netlink.Neigh, error) { return loop.node.NeighList(v.iface.index, family) })
	if err != nil {
		return false, fmt.Errorf("list neighbours: %w", err)
	}
	routes, err := listing.Whole(func() ([]netlink.Route, error) { return loop.node.RouteList(v.iface.link, family) })
	if err != nil {
		return false, fmt.Errorf("list routes: %w", err)
	}
	addresses := 0
	for _, n := range neighbours {
		if addr, _ := netip.AddrFromSlice(n.IP); addr.Unmap() == v.addr || !bytes.Equal(n.HardwareAddr, mac[:]) {
			continue
		}
		for _, route := range routes {
			if isDefault(route) && route.Gw.Equal(n.IP) {
				return true, nil
			}
		}
		if !n.IP.IsLinkLocalUnicast() { // each IPv6 host has one beside its address
			addresses++
		}
	}
	return addresses > 1, nil
}

func isDefault(route netlink.Route) bool {
	if route.Dst == nil {
		return true
	}
	ones, _ := route.Dst.Mask.Size()
	return ones == 0
}
