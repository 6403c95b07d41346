package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/listing"
	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// NodeRoute says by which address another node's pods are reached. A dual-stack node has one for
// each pod CIDR. NodeIP may be of the other family.
type NodeRoute struct {
	PodCIDR netip.Prefix
	NodeIP  netip.Addr
	// Name is the node's, for messages.
	Name string
	// Tunnel is the result of that node's TunnelOffer.
	Tunnel string
	// Public says that NodeIP is a public address, or that this node's own is. EncryptsPublic says that the other node's
	// agent wants the tunnel then, as this one does.
	Public, EncryptsPublic bool
	// Probes says that the node replies to probes at pod addresses, Down that it is not Ready.
	Probes, Down bool
	// Lost resets the open connections to its pods.
	Lost bool
	// AwaitedClients is its wire.AnnotationAwaitedClients. While it is Lost, the open connections from all its
	// other pods are reset too.
	AwaitedClients string
	// Silent says that it does not respond to this node. Epoch changes when it may have rebooted, or either node
	// was cut off. After either, the connections with it are checked, and those that lack an end are reset.
	Silent bool
	Epoch  string
}

// SyncRoutes reconciles the routes to other nodes' pods. An on-link node gets a direct route. WireGuard is
// used for a public route, for a node behind a router, or where CheckPeers has found that the network drops pod addresses.
// It repairs all other routes too. One failed route does not stop the others. If two nodes advertise the same
// key, the first one wins. It must not be called concurrently.
func (m *Manager) SyncRoutes(ctx context.Context, want []NodeRoute) error {
	node, err := m.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	have, err := ownRoutes(node, nft.Families[:]...)
	if err != nil {
		return err
	}
	// A family that only other nodes have is not routed: this node has no rules for it.
	has4, has6 := m.v4.ipam.network().IsValid(), m.HasIPv6()
	want = slices.DeleteFunc(slices.Clone(want), func(r NodeRoute) bool { return has4 != has6 && r.PodCIDR.Addr().Is6() != has6 })
	var errs []error
	if has4 {
		errs = append(errs, m.setUplinkForwarding(node, true))
	}
	if has6 {
		errs = append(errs, m.inNode(forwardIPv6))
	}
	tunnelled, direct := tunnelledCIDRs(node, have), directCIDRs(have)
	paths, hops := make([]*path, len(want)), make([]hop, len(want))
	fail := func(p *path, err error) {
		p.err = err.Error()
		errs = append(errs, fmt.Errorf("route to %s through %s: %w", p.PodCIDR, p.NodeIP, err))
	}
	wanted := map[string]bool{}
	var remote []tunnelNode
	for i, r := range want {
		if err := ctx.Err(); err != nil {
			return err
		}
		p := &path{NodeRoute: r, tunnel: tunnelled[r.PodCIDR.String()]}
		paths[i] = p
		if hops[i], err = firstHop(node, r); err != nil {
			wanted[r.PodCIDR.String()] = true
			fail(p, err)
			continue
		}
		// The kernel has IPv4 routes with an IPv6 next hop, but not the reverse.
		plain := !hops[i].router.IsValid() && (r.NodeIP.Is6() || r.PodCIDR.Addr().Is4())
		p.onLink, p.mtu = plain && !m.cfg.AlwaysTunnel, hops[i].link.MTU
		needed := !p.onLink || m.peers.blocked(r, p.tunnel)
		if needed || r.encrypts() {
			remote = append(remote, tunnelNode{path: p, hop: hops[i], needed: needed, routed: p.tunnel, direct: direct[r.PodCIDR.String()]})
		}
		p.tunnel = false
	}
	errs = append(errs, m.tunnel.sync(node, want, remote, have))
	for i, p := range paths {
		if !p.onLink {
			continue
		}
		dst := prefixNet(p.PodCIDR)
		if p.tunnel {
			dst = hostNet(directAddress(p.PodCIDR))
		} else if p.Public && !p.EncryptsPublic {
			p.unencrypted = olderAgent
		}
		wanted[dst.String()] = true
		if err := m.setRoute(node, dst, p.NodeIP, hops[i].link, have); err != nil {
			fail(p, err)
		}
	}
	m.tableMu.Lock()
	if !slices.Equal(m.nodes, want) {
		m.notify() // resets must not wait for the repairs
	}
	m.nodes, m.nodesKnown = want, true
	m.tableMu.Unlock()
	errs = append(errs, m.findMTU(node, paths), m.repair(ctx, node, have))
	m.peers.set(paths)
	m.logRoutes(paths)
	for _, r := range have {
		if !nextHop(&r).IsValid() || wanted[r.Dst.String()] {
			continue
		}
		if err := node.RouteDel(&r); err != nil && !isNotExist(err) {
			errs = append(errs, fmt.Errorf("remove route to %s: %w", r.Dst, err))
		}
	}
	return errors.Join(errs...)
}

// hop is how packets to a node's own address leave.
type hop struct {
	link   *netlink.LinkAttrs
	source netip.Addr
	router netip.Addr // invalid for a node on the link
}

func firstHop(node *netlink.Handle, r NodeRoute) (hop, error) {
	if !r.PodCIDR.IsValid() || !r.NodeIP.IsValid() {
		return hop{}, errors.New("the pod CIDR or the node IP is missing")
	}
	routes, err := node.RouteGet(r.NodeIP.AsSlice())
	if err != nil {
		return hop{}, err
	}
	if len(routes) == 0 {
		return hop{}, unix.ENETUNREACH
	}
	link, err := node.LinkByIndex(routes[0].LinkIndex)
	if err != nil {
		return hop{}, err
	}
	return hop{link: link.Attrs(), source: addrOf(routes[0].Src), router: nextHop(&routes[0])}, nil
}

// setRoute sets a plain route.
func (m *Manager) setRoute(node *netlink.Handle, dst *net.IPNet, via netip.Addr, link *netlink.LinkAttrs, have []netlink.Route) error {
	if addrOf(dst.IP).Is4() {
		// Packets for this node's pods come in here.
		if err := m.inNode(func() error { return setForwarding(link.Name, true) }); err != nil {
			return err
		}
	}
	for i := range have {
		if h := &have[i]; nextHop(h) == via && h.LinkIndex == link.Index && h.Dst.String() == dst.String() {
			return nil
		}
	}
	return node.RouteReplace(routeVia(dst, via, link))
}

// routeVia has no next hop if via is invalid.
func routeVia(dst *net.IPNet, via netip.Addr, link *netlink.LinkAttrs) *netlink.Route {
	route := &netlink.Route{LinkIndex: link.Index, Dst: dst, Protocol: routeProtocol}
	switch {
	case !via.IsValid():
		route.Scope = netlink.SCOPE_LINK
	case via.Is6() && addrOf(dst.IP).Is4():
		route.Via = &netlink.Via{AddrFamily: netlink.FAMILY_V6, Addr: via.AsSlice()}
	default:
		route.Gw = via.AsSlice()
	}
	return route
}

// directCIDRs are the destinations of the plain routes.
func directCIDRs(have []netlink.Route) map[string]bool {
	out := map[string]bool{}
	for i := range have {
		if nextHop(&have[i]).IsValid() {
			out[have[i].Dst.String()] = true
		}
	}
	return out
}

// nextHop is invalid for a route without one.
func nextHop(r *netlink.Route) netip.Addr {
	if via, ok := r.Via.(*netlink.Via); ok {
		return addrOf(via.Addr)
	}
	return addrOf(r.Gw)
}

// rejectUnused adds an unreachable route for the pod CIDR, so that packets to unused addresses do not loop
// between this node and its router.
func (m *Manager) rejectUnused(cidr netip.Prefix) error {
	node, err := m.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	err = node.RouteReplace(&netlink.Route{Dst: prefixNet(cidr), Type: unix.RTN_UNREACHABLE, Protocol: routeProtocol, Priority: 4096})
	if err != nil {
		return fmt.Errorf("route for unused addresses of %s: %w", cidr, err)
	}
	return nil
}

func ownRoutes(node *netlink.Handle, families ...nft.Family) (own []netlink.Route, err error) {
	for _, f := range families {
		list, err := listRoutes(node, f, &netlink.Route{Protocol: routeProtocol}, netlink.RT_FILTER_PROTOCOL)
		if err != nil {
			return nil, err
		}
		own = append(own, list...)
	}
	return slices.DeleteFunc(own, func(r netlink.Route) bool { return r.Dst == nil }), nil
}

func listRoutes(node *netlink.Handle, f nft.Family, like *netlink.Route, by uint64) ([]netlink.Route, error) {
	list, err := listing.Whole(func() ([]netlink.Route, error) { return node.RouteListFiltered(int(f.Number()), like, by) })
	if err != nil {
		return nil, fmt.Errorf("list %s routes: %w", f, err)
	}
	// A kernel without IPv6 responds with the routes of all families.
	return slices.DeleteFunc(list, func(r netlink.Route) bool { return r.Family != int(f.Number()) }), nil
}

func (s *stack) removeRoutes() error {
	node, err := s.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	routes, err := ownRoutes(node, s.family)
	if err != nil {
		return err
	}
	errs := []error{s.setProbeAddresses(node, netip.Prefix{})}
	for _, r := range routes {
		if err := node.RouteDel(&r); err != nil && !isNotExist(err) {
			errs = append(errs, fmt.Errorf("remove route to %s: %w", r.Dst, err))
		}
	}
	return errors.Join(errs...)
}

func prefixNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Masked().Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}
