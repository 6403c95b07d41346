package service

import (
	"net/netip"
	"slices"
	"strings"
	"unique"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	netutils "k8s.io/utils/net"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/api/wire"
)

// LabelServedBy is [wire.LabelServedBy].
const LabelServedBy = wire.LabelServedBy

// labelProxy marks a Service that another proxy implements.
const labelProxy = "service.kubernetes.io/service-proxy-name"

// NameOf returns the name of an object.
func NameOf(o interface {
	GetNamespace() string
	GetName() string
}) Name {
	return Name{o.GetNamespace(), o.GetName()}
}

// Reduce returns the compact form of a Service.
// External addresses are left out unless they are allowed: whoever may make
// Services could take over any address with them (CVE-2020-8554).
func Reduce(s *corev1.Service, external bool) *Service {
	ip, ok := parse(s.Spec.ClusterIP)
	if s.Spec.Type == corev1.ServiceTypeExternalName {
		return &Service{Name: NameOf(s), Created: s.CreationTimestamp.Unix(), Alias: s.Spec.ExternalName}
	} else if !ok {
		return &Service{Name: NameOf(s), Created: s.CreationTimestamp.Unix()}
	}
	out := &Service{
		Name: NameOf(s), Created: s.CreationTimestamp.Unix(), Primary: nft.FamilyOf(ip),
		Sticky:        s.Spec.SessionAffinity == corev1.ServiceAffinityClientIP,
		InternalLocal: s.Spec.InternalTrafficPolicy != nil && *s.Spec.InternalTrafficPolicy == corev1.ServiceInternalTrafficPolicyLocal,
		ExternalLocal: s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal,
		Served:        s.Labels[LabelServedBy] == "node",
		Check:         uint16(s.Spec.HealthCheckNodePort),
		API:           wire.ClusterVIP(s),
	}
	if ip.Is4() {
		out.ClusterIP = ip
	} else {
		out.ClusterIP6 = ip
	}
	for _, text := range s.Spec.ClusterIPs {
		if other, ok := parse(text); ok && other.Is4() && ip.Is6() {
			out.ClusterIP = other
		} else if ok && other.Is6() && ip.Is4() {
			out.ClusterIP6 = other
		}
	}
	if c := s.Spec.SessionAffinityConfig; out.Sticky && c != nil && c.ClientIP != nil && c.ClientIP.TimeoutSeconds != nil {
		const day = 86400 // the API's limit
		out.StickySeconds = uint32(min(max(*c.ClientIP.TimeoutSeconds, 0), day))
	}
	if external {
		for _, text := range s.Spec.ExternalIPs {
			if ip, ok := parse(text); ok {
				out.External = append(out.External, ip)
			}
		}
	}
	for _, in := range s.Status.LoadBalancer.Ingress {
		if in.IPMode != nil && *in.IPMode != corev1.LoadBalancerIPModeVIP {
			continue // the load balancer proxies, so packets arrive with another destination
		}
		if ip, ok := parse(in.IP); ok && s.Spec.Type == corev1.ServiceTypeLoadBalancer {
			out.Balancers = append(out.Balancers, ip)
		}
	}
	reduceBalancer(s, out)
	if ranges := s.Spec.LoadBalancerSourceRanges; len(ranges) > 0 && s.Spec.Type == corev1.ServiceTypeLoadBalancer {
		out.Callers = parseSourceRanges(ranges)
		for _, in := range s.Status.LoadBalancer.Ingress {
			if ip, ok := parse(in.IP); ok {
				out.BalancerSources = append(out.BalancerSources, netip.PrefixFrom(ip, ip.BitLen()))
			}
		}
	}
	for i := range s.Spec.Ports {
		p := &s.Spec.Ports[i]
		if protocol, ok := ProtocolOf(&p.Protocol); ok {
			out.Ports = append(out.Ports, Port{intern(p.Name), protocol, uint16(p.Port), uint16(p.NodePort)})
		}
	}
	if _, other := s.Labels[labelProxy]; other {
		out.Served, out.External, out.Balancers, out.Check = true, nil, nil, 0
		for i := range out.Ports {
			out.Ports[i].NodePort = 0
		}
	}
	return out
}

// parseSourceRanges parses CIDRs as leniently as the API does. A family without any admits no client.
func parseSourceRanges(ranges []string) []netip.Prefix {
	out := make([]netip.Prefix, 0, len(ranges))
	for _, text := range ranges {
		_, n, err := netutils.ParseCIDRSloppy(strings.TrimSpace(text))
		if err != nil {
			continue
		}
		if ip, ok := netip.AddrFromSlice(n.IP); ok && len(n.Mask) == len(n.IP) {
			bits, _ := n.Mask.Size()
			out = append(out, netip.PrefixFrom(ip, bits))
		}
	}
	return out
}

// ReduceSlice returns the compact form of an EndpointSlice, nil if it belongs to
// no Service.
func ReduceSlice(s *discoveryv1.EndpointSlice) *Slice {
	owner := s.Labels[discoveryv1.LabelServiceName]
	family, ok := FamilyOfSlice(s)
	if owner == "" || !ok {
		return nil
	}
	out := &Slice{Name: NameOf(s), Service: owner, Endpoints: make([]Endpoint, 0, len(s.Endpoints))}
	_, out.Headless = s.Labels[corev1.IsHeadlessService]
	for i := range s.Ports {
		p := &s.Ports[i]
		protocol, ok := ProtocolOf(p.Protocol)
		if !ok || p.Port == nil || *p.Port < 1 || *p.Port > 0xffff {
			continue
		}
		name := ""
		if p.Name != nil {
			name = intern(*p.Name)
		}
		out.Ports = append(out.Ports, Port{Name: name, Protocol: protocol, Port: uint16(*p.Port)})
	}
	for i := range s.Endpoints {
		e, reason := reduceEndpoint(family, &s.Endpoints[i])
		e.Avoided = reason != "" && e.Hostname != "" && keepsName(s, &s.Endpoints[i])
		if reason == "" || e.Avoided {
			out.Endpoints = append(out.Endpoints, e)
		}
	}
	return out
}

// keepsName reports whether the hostname of an endpoint that gets no connections still resolves.
func keepsName(s *discoveryv1.EndpointSlice, e *discoveryv1.Endpoint) bool {
	return slices.Contains(strings.Split(s.Annotations[wire.AnnotationKeptNames], ","), e.Addresses[0])
}

// FamilyOfSlice returns the family of a slice's addresses. It reports false if they are DNS names.
func FamilyOfSlice(s *discoveryv1.EndpointSlice) (nft.Family, bool) {
	if s.AddressType == discoveryv1.AddressTypeIPv6 {
		return nft.IPv6, true
	}
	return nft.IPv4, s.AddressType == discoveryv1.AddressTypeIPv4
}

// reduceEndpoint returns the compact form of an endpoint, or why it gets no connections.
func reduceEndpoint(f nft.Family, e *discoveryv1.Endpoint) (end Endpoint, reason string) {
	if len(e.Addresses) == 0 {
		return end, "it has no address"
	}
	ip, ok := parse(e.Addresses[0])                 // all addresses of an endpoint are equivalent
	if !ok || !f.Has(ip) || !ip.IsGlobalUnicast() { // it would lead to the node's own services, or nowhere
		return end, "its IP is not allowed as a Service endpoint"
	}
	c := &e.Conditions
	ready := c.Ready == nil || *c.Ready
	serving := c.Serving == nil || *c.Serving
	end = Endpoint{IP: ip, Ready: ready, Leaving: !ready && serving && c.Terminating != nil && *c.Terminating}
	if e.NodeName != nil {
		end.Node = intern(*e.NodeName)
	}
	end.Hints = reduceHints(e.Hints)
	if e.Hostname != nil {
		end.Hostname = *e.Hostname
	}
	if !end.Ready && !end.Leaving {
		return end, "it is not ready"
	}
	return end, ""
}

// intern keeps one copy of a text that many objects have.
func intern(text string) string { return unique.Make(text).Value() }

// ProtocolOf returns the number of a protocol, TCP for nil. It reports false for one
// that has no ports here.
func ProtocolOf(p *corev1.Protocol) (uint8, bool) {
	if p == nil {
		return unix.IPPROTO_TCP, true
	}
	switch *p {
	case corev1.ProtocolTCP, "":
		return unix.IPPROTO_TCP, true
	case corev1.ProtocolUDP:
		return unix.IPPROTO_UDP, true
	case corev1.ProtocolSCTP:
		return unix.IPPROTO_SCTP, true
	}
	return 0, false
}

// NamedPorts returns the container ports that have a name.
func NamedPorts(pod *corev1.Pod) []Port {
	var list []Port
	for _, containers := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range containers {
			for _, p := range containers[i].Ports {
				if protocol, known := ProtocolOf(&p.Protocol); known && p.Name != "" {
					list = append(list, Port{Name: p.Name, Protocol: protocol, Port: uint16(p.ContainerPort)})
				}
			}
		}
	}
	return list
}
