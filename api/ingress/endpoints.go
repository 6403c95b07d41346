package ingress

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

// Slice is what the proxy needs of an EndpointSlice.
type Slice struct {
	Service Name
	// HandWritten says that the leader did not derive it from pods. It may name any address: that
	// of another namespace's pod, of a node or of a metadata service. Only granted ones are used.
	HandWritten bool
	Ports       map[string]uint16 // by name; TCP only
	// Endpoints have port zero.
	Endpoints []routetable.Endpoint
}

// IsHandWritten reports what Slice.HandWritten does. The leader does not update a terminating slice,
// which a finalizer can keep until other pods have its addresses.
func IsHandWritten(s *discoveryv1.EndpointSlice) bool {
	_, marked := s.Annotations[wire.AnnotationHandWritten]
	return marked || s.DeletionTimestamp != nil || s.Labels[discoveryv1.LabelManagedBy] != wire.EndpointsManager
}

// ReduceSlice returns nil for a slice that belongs to no Service, or has no IP addresses.
func ReduceSlice(s *discoveryv1.EndpointSlice) *Slice {
	service := s.Labels[discoveryv1.LabelServiceName]
	if service == "" || s.AddressType == discoveryv1.AddressTypeFQDN {
		return nil
	}
	out := &Slice{Service: Name{Namespace: s.Namespace, Name: service}, HandWritten: IsHandWritten(s), Ports: map[string]uint16{}}
	for _, p := range s.Ports {
		if number := ptr.Deref(p.Port, 0); number > 0 && number <= 0xffff && ptr.Deref(p.Protocol, corev1.ProtocolTCP) == corev1.ProtocolTCP {
			out.Ports[ptr.Deref(p.Name, "")] = uint16(number)
		}
	}
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		if len(e.Addresses) == 0 {
			continue
		}
		// The other addresses are the same endpoint's. Loopback and link-local ones are the node's own.
		if ip, err := netip.ParseAddr(e.Addresses[0]); err == nil && ip.IsGlobalUnicast() {
			out.Endpoints = append(out.Endpoints, routetable.Endpoint{Address: netip.AddrPortFrom(ip.Unmap(), 0),
				Ready: ptr.Deref(e.Conditions.Ready, true), Serving: ptr.Deref(e.Conditions.Serving, true), Terminating: ptr.Deref(e.Conditions.Terminating, false)})
		}
	}
	return out
}

// Endpoints returns the table with its backends. slicesOf returns the slices of a Service.
func (r *Result) Endpoints(slicesOf func(Name) []*Slice) *routetable.Table {
	return new(EndpointTracker).Update(r, slicesOf)
}

// healthiest leaves a backend at most n endpoints.
func healthiest(b routetable.Backend, n int) routetable.Backend {
	if len(b.Endpoints) > n {
		sorted := slices.SortedStableFunc(slices.Values(b.Endpoints), func(x, y routetable.Endpoint) int { return health(y) - health(x) })
		b.Endpoints = slices.Clone(sorted[:n])
	}
	return b
}

// mayReach reports whether the proxy may send requests to an address of a slice. A hand-written one needs a grant.
func (p ServicePort) mayReach(s *Slice, ip netip.Addr, recorded Grants) bool {
	if s.HandWritten {
		return recorded[wire.GrantedAddresses].Has(ip.String())
	}
	return p.Family == "" || p.Family == wire.FamilyOf(ip)
}

func (p ServicePort) backend(all []*Slice, recorded Grants) routetable.Backend {
	var endpoints []routetable.Endpoint
	for _, s := range all {
		number, ok := s.Ports[p.PortName]
		if !ok {
			continue
		}
		for _, e := range s.Endpoints {
			if ip := e.Address.Addr(); p.mayReach(s, ip, recorded) {
				e.Address = netip.AddrPortFrom(ip, number)
				endpoints = append(endpoints, e)
			}
		}
	}
	// An endpoint can be in two slices for a moment. The better state counts.
	slices.SortFunc(endpoints, func(a, b routetable.Endpoint) int {
		if c := a.Address.Compare(b.Address); c != 0 {
			return c
		}
		return health(b) - health(a)
	})
	return routetable.Backend{Protocol: p.Protocol, Endpoints: slices.CompactFunc(endpoints, func(a, b routetable.Endpoint) bool { return a.Address == b.Address })}
}

func health(e routetable.Endpoint) (n int) {
	for _, set := range []bool{e.Ready, e.Serving, e.Terminating} {
		if n *= 2; set {
			n++
		}
	}
	return n
}
