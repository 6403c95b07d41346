package network

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/listing"
	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// localLabel marks the addresses that the node has for its pods alone.
const localLabel = "lo:shepherd"

// SetLocal gives the node an address that its pods and its own processes reach,
// and nobody else, and removes the previous one. The zero value
// only removes. Earlier releases served cluster DNS at such an address; see DNSNamespace.
//
// The kernel must not take it as the source of what the node sends to its pods. So one of IPv4 is
// on the loopback interface with the scope host. One of IPv6 is only a local route, and sockets need
// IP_FREEBIND to bind it.
func (m *Manager) SetLocal(address netip.Addr) error { return m.local.set(address) }

// localAddress keeps the address of SetLocal on the node. It is safe for concurrent use.
type localAddress struct {
	*nodeNamespace

	mu      sync.Mutex
	address netip.Addr // as last given to set
}

func (l *localAddress) set(address netip.Addr) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.address = address
	return l.setLocked(address)
}

// restore puts the address back if somebody has removed it.
func (l *localAddress) restore() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.address.IsValid() {
		return nil // that of an earlier agent stays
	}
	return l.setLocked(l.address)
}

func (l *localAddress) setLocked(address netip.Addr) error {
	node, err := l.handle()
	if err != nil {
		return fmt.Errorf("netlink: %w", err)
	}
	defer node.Close()
	lo, err := node.LinkByName("lo")
	if err != nil {
		return fmt.Errorf("find the loopback interface: %w", err)
	}
	have, err := listing.Addresses(node, lo)
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}
	var errs []error
	found := false
	for _, a := range have {
		ip, _ := netip.AddrFromSlice(a.IP.To4())
		switch {
		case ip == address:
			found = true
		case a.Label == localLabel:
			if err := node.AddrDel(lo, &a); err != nil {
				errs = append(errs, fmt.Errorf("remove address %v: %w", ip, err))
			}
		}
	}
	if address.Is4() && !found {
		if err := node.AddrAdd(lo, &netlink.Addr{IPNet: hostNet(address), Label: localLabel, Scope: int(netlink.SCOPE_HOST)}); err != nil {
			errs = append(errs, fmt.Errorf("add address %v: %w", address, err))
		}
	}
	var routed []netip.Addr
	if address.Is6() {
		routed = append(routed, address)
	}
	_, err = setLocalRoutes(node, nft.IPv6, metricLocal, routed)
	return errors.Join(append(errs, err)...)
}

// The metrics of local routes say what they are for. They are apart from the kernel's own.
const metricProbes, metricLocal = 4096, 4097

// setLocalRoutes makes the node accept packets to these addresses. It removes the other local routes
// with that metric, and returns their addresses.
func setLocalRoutes(node *netlink.Handle, f nft.Family, metric int, want []netip.Addr) (removed []netip.Addr, err error) {
	lo, err := node.LinkByName("lo")
	if err != nil {
		return nil, err
	}
	route := netlink.Route{LinkIndex: lo.Attrs().Index, Type: unix.RTN_LOCAL, Table: unix.RT_TABLE_LOCAL, Scope: netlink.SCOPE_HOST, Protocol: routeProtocol, Priority: metric}
	have, err := listRoutes(node, f, &route, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE)
	for _, r := range have {
		if ip := addrOf(r.Dst.IP); r.Priority == metric && !slices.Contains(want, ip) {
			removed, err = append(removed, ip), errors.Join(err, node.RouteDel(&r))
		}
	}
	for _, ip := range want {
		route.Dst = hostNet(ip)
		err = errors.Join(err, node.RouteReplace(&route))
	}
	if err != nil {
		return removed, fmt.Errorf("local routes for %v: %w", want, err)
	}
	return removed, nil
}

// ensureSource is for a machine whose addresses are all of the other family. It needs one of this
// family to reach pods and Services, and gets the one that its tunnel would have.
func (s *stack) ensureSource(node *netlink.Handle, own netip.Prefix) error {
	all, err := globalAddresses(node, netlink.FAMILY_ALL)
	if err != nil {
		return err
	}
	lo, err := node.LinkByName("lo")
	if err != nil {
		return err
	}
	source := routedAddress(own)
	needed := len(all) > 0 && !slices.ContainsFunc(all, func(a netlink.Addr) bool { return s.family.Has(addrOf(a.IP)) && addrOf(a.IP) != source })
	there := slices.ContainsFunc(all, func(a netlink.Addr) bool { return a.LinkIndex == lo.Attrs().Index && addrOf(a.IP) == source })
	switch {
	case needed && !there:
		err = node.AddrAdd(lo, hostAddress(source))
	case there && !needed:
		err = node.AddrDel(lo, hostAddress(source))
	}
	if err != nil {
		return fmt.Errorf("the node's own address %s: %w", source, err)
	}
	return nil
}

// globalAddresses lists the addresses at which others reach this machine.
func globalAddresses(node *netlink.Handle, family int) ([]netlink.Addr, error) {
	list, err := listing.AddressesOf(family, node, nil)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	return slices.DeleteFunc(list, func(a netlink.Addr) bool { return a.Scope != unix.RT_SCOPE_UNIVERSE || !addrOf(a.IP).IsValid() }), nil
}

func addrOf(ip net.IP) netip.Addr {
	addr, _ := netip.AddrFromSlice(ip)
	return addr.Unmap()
}
