package loadbalancer

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lentports"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
)

// ipPort is a port at an address. Only one service can have it.
type ipPort struct {
	ip       netip.Addr
	protocol corev1.Protocol
	port     int32
}

// assignAddresses allocates the VIPs. A Service keeps its VIP until it has moved to another, even
// if others request it. Then the oldest Services come first. Services of one namespace can share a
// VIP if they request it and their ports differ.
func assignAddresses(all []*balancer, ranges config.AddressRanges, taken map[netip.Addr]bool) {
	ordered := slices.Clone(all)
	slices.SortStableFunc(ordered, func(a, b *balancer) int {
		return a.service.CreationTimestamp.Compare(b.service.CreationTimestamp.Time)
	})
	nextIPv4, stopIPv4 := iter.Pull(poolAddresses(poolOf(ranges, corev1.IPv4Protocol)))
	defer stopIPv4()
	nextIPv6, stopIPv6 := iter.Pull(poolAddresses(poolOf(ranges, corev1.IPv6Protocol)))
	defer stopIPv6()
	next := map[corev1.IPFamily]func() (netip.Addr, bool){corev1.IPv4Protocol: nextIPv4, corev1.IPv6Protocol: nextIPv6}
	a := &allocator{ranges: ranges, next: next, taken: taken, owner: map[ipPort]*corev1.Service{}, namespace: map[netip.Addr]string{}}
	for _, b := range ordered {
		if current := b.current(); current.IsValid() {
			a.assign(b, current)
		}
	}
	for _, b := range ordered {
		if b.offered.IsValid() && !taken[b.offered] {
			a.assign(b, b.offered)
		}
	}
	var free []*balancer // they get any free address, after all others have theirs
	for _, b := range ordered {
		if b.problem = a.assignRequested(b); b.problem == "" && !b.ip.IsValid() && !lentports.Borrows(b.service) {
			free = append(free, b)
		}
	}
	for _, b := range free {
		b.problem = a.assignFree(b)
	}
}

// reserveClusterVIP keeps the servers' vip for the ingress Service, inside or outside the pool. Not even
// that Service gets the address of a machine.
func reserveClusterVIP(vip netip.Addr, all []*balancer, taken map[netip.Addr]bool) {
	if !vip.IsValid() || taken[vip] {
		return
	}
	taken[vip] = true
	for _, b := range all {
		if b.service.Namespace == wire.IngressNamespace && b.service.Name == wire.IngressService {
			b.reserved = vip
		}
	}
}

// allocator is the state of one call of assignAddresses.
type allocator struct {
	ranges    config.AddressRanges
	next      map[corev1.IPFamily]func() (netip.Addr, bool) // the next address of the ranges
	taken     map[netip.Addr]bool                           // addresses of machines and of the API, and external addresses of services
	owner     map[ipPort]*corev1.Service
	namespace map[netip.Addr]string // of the services that have the address
}

// assign gives the Service a VIP, or returns why it cannot have it. No Service gets a port at the
// VIP of another namespace: whoever serves port 80 can get certificates for its DNS names. Only an
// assignment by an earlier version is kept.
func (a *allocator) assign(b *balancer, ip netip.Addr) (problem string) {
	s := b.service
	if owner, used := a.namespace[ip]; used && owner != s.Namespace && ip != b.current() {
		return fmt.Sprintf("The address %s is in use by a service of another namespace", ip)
	}
	for _, p := range s.Spec.Ports {
		if other := a.owner[ipPort{ip, p.Protocol, p.Port}]; other != nil && other != s {
			return fmt.Sprintf("The address %s is in use: port %d/%s there belongs to service %s/%s", ip, p.Port, p.Protocol, other.Namespace, other.Name)
		}
	}
	for _, p := range s.Spec.Ports {
		a.owner[ipPort{ip, p.Protocol, p.Port}] = s
	}
	if _, used := a.namespace[ip]; !used {
		a.namespace[ip] = s.Namespace
	}
	b.ip = ip
	return ""
}

// assignRequested gives the service the address that it asks for, if it asks for one.
func (a *allocator) assignRequested(b *balancer) (problem string) {
	text := b.requested()
	if text == "" {
		return ""
	}
	ip, err := netip.ParseAddr(text)
	switch {
	case err == nil && wire.FamilyOf(ip) != b.family && slices.Contains(b.service.Spec.IPFamilies, wire.FamilyOf(ip)):
		return "" // it is for the Service's other VIP
	case err != nil || wire.FamilyOf(ip) != b.family || ip.Zone() != "":
		return fmt.Sprintf("The requested address %q is not an %s address", text, b.family)
	case b.staysAt(ip):
		return unfollowedRequest(b.service)
	case ip == b.reserved:
	case ip != b.current() && !poolContains(a.ranges, ip):
		return fmt.Sprintf("The requested address %s is outside the servers' --load-balancer-range (%s)", ip, cmp.Or(a.ranges.String(), "none is set"))
	case ip != b.current() && a.taken[ip]:
		return fmt.Sprintf("The requested address %s is in use as a node IP, the API VIP or a Service's external IP", ip)
	}
	return a.assign(b, ip)
}

// assignFree gives the service the first free address.
func (a *allocator) assignFree(b *balancer) (problem string) {
	next := a.next[b.family]
	for ip, ok := next(); ok; ip, ok = next() {
		if _, used := a.namespace[ip]; !used && !a.taken[ip] {
			return a.assign(b, ip)
		}
	}
	if len(a.ranges) == 0 {
		return "No load balancer address pool is configured: set --load-balancer-range on the servers to a range in the local network"
	}
	if len(poolOf(a.ranges, b.family)) == 0 {
		if spec := &b.service.Spec; len(spec.IPFamilies) > 1 && ptr.Deref(spec.IPFamilyPolicy, "") == corev1.IPFamilyPolicyPreferDualStack {
			return "" // a VIP of the other family is enough
		}
		return fmt.Sprintf("The servers' --load-balancer-range (%s) has no %s addresses", a.ranges.String(), b.family)
	}
	return fmt.Sprintf("No address is free in the servers' --load-balancer-range (%s)", a.ranges.String())
}

// current is the VIP of its family that the Service was given.
func (b *balancer) current() netip.Addr {
	if lentports.Borrows(b.service) {
		return netip.Addr{} // that VIP is the cluster's
	}
	for _, in := range b.service.Status.LoadBalancer.Ingress {
		if ip, err := netip.ParseAddr(in.IP); err == nil && wire.FamilyOf(ip) == b.family {
			return ip
		}
	}
	return netip.Addr{}
}

// poolOf returns the ranges of one family.
func poolOf(r config.AddressRanges, family corev1.IPFamily) config.AddressRanges {
	return slices.DeleteFunc(slices.Clone(r), func(one config.AddressRange) bool { return wire.FamilyOf(one.First) != family })
}

func rangeContains(r config.AddressRange, ip netip.Addr) bool {
	return !ip.Less(r.First) && !r.Last.Less(ip)
}

func poolContains(r config.AddressRanges, ip netip.Addr) bool {
	for _, one := range r {
		if rangeContains(one, ip) {
			return true
		}
	}
	return false
}

// poolAddresses yields every address, lowest first within each range.
func poolAddresses(r config.AddressRanges) iter.Seq[netip.Addr] {
	return func(yield func(netip.Addr) bool) {
		for _, one := range r {
			for ip := one.First; ip.IsValid() && !one.Last.Less(ip); ip = ip.Next() {
				if !yield(ip) {
					return
				}
			}
		}
	}
}
