package network

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// The routing tables of steering.go. A destination that one of them lacks is looked up in the main table.
const (
	// tableTunnel has the node IPs, through the tunnel.
	tableTunnel = 8301
	// tablePlain has the pod CIDRs, through the node IPs.
	tablePlain = 8302
	// tableCopyMTU has the usual route to each node IP, with the tunnel's MTU. A socket takes its segment size from
	// the route that it finds before its packets get a mark.
	tableCopyMTU = 8303

	// rulePriority is before those of VPNs, and of the main table.
	rulePriority = 83
	// WireGuard pads a packet to a multiple of tunnelPadding bytes, within the MTU of its route.
	tunnelPadding = 16
)

// steeringRules claim to be the kernel's, because systemd-networkd removes all others that it does not know.
func steeringRules(f nft.Family) []*netlink.Rule {
	rule := func(table int) *netlink.Rule {
		r := netlink.NewRule()
		r.Family, r.Table, r.Protocol = int(f.Number()), table, unix.RTPROT_KERNEL
		r.Priority = rulePriority + table - tableTunnel
		return r
	}
	tunnel, plain, toCopy, fromCopy := rule(tableTunnel), rule(tablePlain), rule(tableCopyMTU), rule(tableCopyMTU)
	tunnel.Mark, tunnel.Mask = markTunnel, new(uint32(markTunnel))
	plain.Mark, plain.Mask = markPlain, new(uint32(markPlain))
	ports := netlink.NewRulePortRange(firstCopyPort, lastCopyPort)
	toCopy.Dport, fromCopy.Sport = ports, ports // package netlink would send a protocol in the wrong size
	fromCopy.Priority++                         // the kernel takes a rule for a duplicate if it only lacks a selector
	return []*netlink.Rule{tunnel, plain, toCopy, fromCopy}
}

// steeringRoutes lists the routes for nodes whose traffic is in the tunnel. DRBD's packets get their mark only in
// a family that has pods, and so a table.
func (t *tunnel) steeringRoutes(tunnel *netlink.LinkAttrs, nodes []tunnelNode) (routes []*netlink.Route) {
	seen := map[netip.Addr]bool{}
	for _, n := range nodes {
		if n.onLink {
			plain := routeVia(prefixNet(n.PodCIDR), n.NodeIP, n.hop.link)
			plain.Table = tablePlain
			routes = append(routes, plain)
		}
		if seen[n.NodeIP] || !t.podCIDR(nft.FamilyOf(n.NodeIP)).IsValid() {
			continue
		}
		seen[n.NodeIP] = true
		usual := routeVia(hostNet(n.NodeIP), n.hop.router, n.hop.link)
		usual.Table, usual.MTU = tableCopyMTU, tunnel.MTU-tunnel.MTU%tunnelPadding
		if n.hop.router.IsValid() {
			usual.SetFlag(netlink.FLAG_ONLINK) // a rented machine's router is often outside its subnet
		}
		encrypted := routeVia(hostNet(n.NodeIP), netip.Addr{}, tunnel)
		// An open socket sends a few segments of its old size. If the tunnel refused those, the kernel would lower the
		// path MTU of the node IP, and fragment all of the tunnel's packets for minutes.
		encrypted.Table, encrypted.MTU = tableTunnel, n.hop.link.MTU
		routes = append(routes, usual, encrypted)
	}
	return routes
}

// steer makes the steering tables hold exactly these routes. A family without any has no rules either.
func steer(node *netlink.Handle, want []*netlink.Route) error {
	var errs []error
	for _, f := range nft.Families {
		own := slices.DeleteFunc(slices.Clone(want), func(r *netlink.Route) bool { return !f.Has(addrOf(r.Dst.IP)) })
		errs = append(errs, setSteeringRoutes(node, f, own), setSteeringRules(node, f, len(own) > 0))
	}
	return errors.Join(errs...)
}

func setSteeringRoutes(node *netlink.Handle, f nft.Family, want []*netlink.Route) error {
	ownInAnyTable := &netlink.Route{Protocol: routeProtocol, Table: unix.RT_TABLE_UNSPEC}
	have, err := listRoutes(node, f, ownInAnyTable, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE)
	if err != nil {
		return err
	}
	name := func(r *netlink.Route) string { return fmt.Sprintf("route to %s in table %d", r.Dst, r.Table) }
	surplus := map[string]*netlink.Route{}
	for i := range have {
		if r := &have[i]; r.Table >= tableTunnel && r.Table <= tableCopyMTU {
			surplus[name(r)] = r
		}
	}
	var errs []error
	for _, r := range want {
		old := surplus[name(r)]
		delete(surplus, name(r))
		if old != nil && old.LinkIndex == r.LinkIndex && nextHop(old) == nextHop(r) && old.MTU == r.MTU {
			continue
		}
		if err := node.RouteReplace(r); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", name(r), err))
		}
	}
	for _, r := range surplus {
		if err := node.RouteDel(&netlink.Route{Dst: r.Dst, Table: r.Table, Scope: r.Scope}); err != nil && !isNotExist(err) {
			errs = append(errs, fmt.Errorf("remove %s: %w", name(r), err))
		}
	}
	return errors.Join(errs...)
}

func setSteeringRules(node *netlink.Handle, f nft.Family, wanted bool) error {
	for _, rule := range steeringRules(f) {
		if wanted {
			if err := node.RuleAdd(rule); err != nil && !errors.Is(err, unix.EEXIST) {
				return fmt.Errorf("add the %s routing rule for table %d: %w", f, rule.Table, err)
			}
			continue
		}
		err := node.RuleDel(rule)
		kernelHasNoRules := errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.EOPNOTSUPP)
		if err != nil && !isNotExist(err) && !kernelHasNoRules {
			return fmt.Errorf("remove the %s routing rule for table %d: %w", f, rule.Table, err)
		}
	}
	return nil
}

// passReversePathFilter lets steered IPv4 packets arrive. The tunnel needs no strict filter, because WireGuard checks
// each source itself. Where an uplink has one, it gets to see the marks. The caller is in the node's namespace.
func passReversePathFilter(nodes []tunnelNode) error {
	const conf4, strict, loose = "/proc/sys/net/ipv4/conf/", 1, "2"
	uplinks := map[string]bool{}
	for _, n := range nodes {
		if n.PodCIDR.Addr().Is4() {
			uplinks[n.hop.link.Name] = true
		}
	}
	if len(uplinks) == 0 {
		return nil
	}
	all, err := readNumber(conf4 + "all/rp_filter")
	errs := []error{err, writeSysctl(conf4+tunnelLink+"/rp_filter", loose)}
	for name := range uplinks {
		own, err := readNumber(conf4 + name + "/rp_filter")
		if err == nil && max(all, own) == strict {
			err = writeSysctl(conf4+name+"/src_valid_mark", "1")
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// removeSteering undoes steer.
func (m *Manager) removeSteering() error {
	node, err := m.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	return steer(node, nil)
}
