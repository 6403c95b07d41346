package resource

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/servicespec"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// ServiceRanges are the service CIDR and the node port range.
type ServiceRanges struct {
	// CIDR is of the primary IP family. Its first address is that of Service default/kubernetes, its
	// tenth that of the cluster's DNS. Allocate uses it only until there are PublishedCIDRs.
	CIDR netip.Prefix
	// NodePortFirst and NodePortLast are the inclusive limits of the node port range.
	NodePortFirst, NodePortLast int32
	// ExternalIPs allows spec.externalIPs, with which a Service can intercept traffic to any IP.
	ExternalIPs bool
}

// Validate returns an error for an invalid CIDR or port range.
func (r *ServiceRanges) Validate() error {
	switch {
	case r.CIDR.Addr().Is6() && (r.CIDR.Bits() < 48 || r.CIDR.Bits() > 124):
		return fmt.Errorf("service CIDR %s must be an IPv6 network between /48 and /124", r.CIDR)
	case !r.CIDR.Addr().Is6() && (r.CIDR.Bits() < 8 || r.CIDR.Bits() > 28):
		return fmt.Errorf("service CIDR %s must be an IPv4 network between /8 and /28", r.CIDR)
	case r.NodePortFirst <= 0 || r.NodePortLast > 65535 || r.NodePortLast < r.NodePortFirst:
		return fmt.Errorf("node ports %d-%d are not a valid port range", r.NodePortFirst, r.NodePortLast)
	}
	return nil
}

// DNSService is the name of the cluster DNS Service in kube-system.
const DNSService = "kube-dns"

// dnsOffset is the conventional position of the cluster DNS IP in the service CIDR.
const dnsOffset = 10

// APIAddress is the address of Service default/kubernetes.
func (r *ServiceRanges) APIAddress() string { return r.at(1).String() }

// DNSAddress returns the IP for a new DNSService: the tenth of the CIDR, or the next free one if a
// Service from an earlier release has that. It returns "" if none of those is free.
func (r *ServiceRanges) DNSAddress(v *fsm.View) string {
	for n := uint32(dnsOffset); n < r.size()-1; n++ {
		if ip := r.at(n).String(); v.Get(ClusterIPKey(ip)) == nil {
			return ip
		}
	}
	return ""
}

// size counts the IPs of the CIDR, including the network and broadcast addresses. Of a larger IPv6 CIDR
// only the first 2^24 are allocated dynamically.
func (r *ServiceRanges) size() uint32 { return 1 << min(r.CIDR.Addr().BitLen()-r.CIDR.Bits(), 24) }

// at returns the IP at an offset in the CIDR.
func (r *ServiceRanges) at(n uint32) netip.Addr {
	b := r.CIDR.Masked().Addr().AsSlice()
	low := b[len(b)-4:]
	binary.BigEndian.PutUint32(low, binary.BigEndian.Uint32(low)+n)
	ip, _ := netip.AddrFromSlice(b)
	return ip
}

// DrawClusterIP picks a random free IP, or returns "". It prefers the upper band, which leaves the low
// IPs for static allocation.
func (r *ServiceRanges) DrawClusterIP(v *fsm.View, source Source) string {
	low, end := uint32(2), r.size()-1
	band := low + min(256, (end-low)/4)
	for _, part := range [][2]uint32{{band, end}, {low, band}} {
		count := part[1] - part[0]
		if count == 0 {
			continue
		}
		start := uint32(source.Uint64() % uint64(count))
		for i := range count {
			n := part[0] + (start+i)%count
			if ip := r.at(n).String(); n != dnsOffset && v.Get(ClusterIPKey(ip)) == nil {
				return ip
			}
		}
	}
	return ""
}

// Allocate assigns the IP families, cluster IPs and node ports that a Service still needs, and validates those that
// the client chose. old is the stored version, or nil for a new Service.
//
// The values are reserved by the command that writes the Service. If another Service reserves one
// first, the whole command fails and is planned again.
func (r *ServiceRanges) Allocate(v *fsm.View, source Source, s, old *corev1.Service) field.ErrorList {
	a := allocation{ranges: r, view: v, source: source, service: s}
	var claimed []string
	var was *corev1.ServiceSpec
	if old != nil {
		a.held, claimed, was = Reservations(old), old.Spec.ExternalIPs, &old.Spec
	}
	for i, ip := range s.Spec.ExternalIPs {
		if !r.ExternalIPs && !slices.Contains(claimed, ip) {
			a.fail(field.Forbidden(specPath.Child("externalIPs").Index(i), "disabled, because anyone who can write Services could intercept traffic to any IP (CVE-2020-8554); "+
				"use type LoadBalancer, or start the servers with --external-ips"))
		}
	}
	if s.Spec.Type != corev1.ServiceTypeExternalName {
		a.clusterIPs(was)
	}
	if servicespec.HasNodePorts(&s.Spec) {
		a.nodePorts()
	}
	return a.errs
}

// allocation is the state of one call of Allocate.
type allocation struct {
	ranges  *ServiceRanges
	view    *fsm.View
	source  Source
	service *corev1.Service
	held    []fsm.Key // by its stored version
	errs    field.ErrorList
}

func (a *allocation) fail(err *field.Error) { a.errs = append(a.errs, err) }

// isAllocated reports whether another object has reserved the key.
func (a *allocation) isAllocated(key fsm.Key) bool {
	owner := a.view.Get(key)
	return owner != nil && owner.UID != string(a.service.UID)
}

// clusterIPs allocates or checks a cluster IP for each family of the Service. was may be nil.
func (a *allocation) clusterIPs(was *corev1.ServiceSpec) {
	spec := &a.service.Spec
	published, err := PublishedCIDRs(a.view)
	if err != nil {
		a.fail(field.InternalError(specPath.Child("clusterIPs"), err))
		return
	}
	cidrs := published.Services
	if len(cidrs) == 0 {
		cidrs = []netip.Prefix{a.ranges.CIDR} // the leader has not recorded them yet
	}
	var families []corev1.IPFamily
	for _, cidr := range cidrs {
		families = append(families, wire.FamilyOf(cidr.Addr()))
	}
	servicespec.NormalizeClusterIPs(a.service)
	ok, errs := servicespec.DefaultFamilies(spec, was, families)
	if a.errs = append(a.errs, errs...); !ok || servicespec.IsHeadless(spec) {
		return
	}
	for i, family := range spec.IPFamilies {
		at := slices.Index(families, family)
		if at < 0 {
			continue // only an unchanged Service gets here
		}
		r, path := &ServiceRanges{CIDR: cidrs[at]}, specPath.Child("clusterIPs").Index(i)
		if i < len(spec.ClusterIPs) {
			a.checkClusterIP(r, spec.ClusterIPs[i], path)
			continue
		}
		ip := r.DrawClusterIP(a.view, a.source)
		if ip == "" {
			a.fail(field.InternalError(path, fmt.Errorf("failed to allocate a serviceIP: range is full")))
			return
		}
		spec.ClusterIPs = append(spec.ClusterIPs, ip)
		spec.ClusterIP = spec.ClusterIPs[0]
	}
}

// checkClusterIP checks an address that the client has chosen.
func (a *allocation) checkClusterIP(r *ServiceRanges, text string, path *field.Path) {
	ip, err := netip.ParseAddr(text)
	key := ClusterIPKey(text)
	refuse := func(why string) {
		a.fail(field.Invalid(path, text, fmt.Sprintf("failed to allocate IP %s: %s", text, why)))
	}
	switch {
	case slices.Contains(a.held, key):
	case err != nil:
		refuse("provided IP must not have leading zeros")
	case ip.Unmap().String() != text: // another spelling would be another reservation
		refuse(fmt.Sprintf("provided IP must be in canonical form, %s", ip.Unmap()))
	case !r.CIDR.Contains(ip) || ip == r.at(0) || ip.Is4() && ip == r.at(r.size()-1):
		refuse(fmt.Sprintf("the provided IP (%s) is not in the valid range. The range of valid IPs is %s", text, r.CIDR))
	case a.isAllocated(key):
		refuse("provided IP is already allocated")
	case ip == r.at(dnsOffset) && !isDNSService(a.service):
		refuse(fmt.Sprintf("provided IP is reserved for cluster DNS, Service %s/%s", metav1.NamespaceSystem, DNSService))
	}
}

func isDNSService(s *corev1.Service) bool {
	return s.Namespace == metav1.NamespaceSystem && s.Name == DNSService
}

// nodePorts allocates or checks the node port of each port, and that of the health check.
func (a *allocation) nodePorts() {
	spec := &a.service.Spec
	used := map[int32]bool{} // by this Service; one number may serve several protocols
	for i, port := range spec.Ports {
		a.checkNodePort(specPath.Child("ports").Index(i).Child("nodePort"), port.NodePort)
		used[port.NodePort] = true
	}
	check := specPath.Child("healthCheckNodePort")
	if n := spec.HealthCheckNodePort; n != 0 && used[n] {
		a.fail(field.Invalid(check, n, "provided port is already allocated"))
	} else {
		a.checkNodePort(check, n)
		used[n] = true
	}
	for i := range spec.Ports {
		if port := &spec.Ports[i]; port.NodePort == 0 && servicespec.AllocatesNodePorts(spec) {
			port.NodePort = a.pickNodePort(specPath.Child("ports").Index(i).Child("nodePort"), used)
		}
	}
	if servicespec.NeedsHealthCheckPort(spec) && spec.HealthCheckNodePort == 0 {
		spec.HealthCheckNodePort = a.pickNodePort(check, used)
	}
}

// checkNodePort checks a port that the client has chosen; 0 is none.
func (a *allocation) checkNodePort(path *field.Path, port int32) {
	r, key := a.ranges, NodePortKey(port)
	switch {
	case port == 0 || slices.Contains(a.held, key):
	case port < r.NodePortFirst || port > r.NodePortLast:
		a.fail(field.Invalid(path, port, fmt.Sprintf("provided port is not in the valid range. The range of valid ports is %d-%d", r.NodePortFirst, r.NodePortLast)))
	case a.isAllocated(key):
		a.fail(field.Invalid(path, port, "provided port is already allocated"))
	}
}

func (a *allocation) pickNodePort(path *field.Path, used map[int32]bool) int32 {
	count := uint64(a.ranges.NodePortLast-a.ranges.NodePortFirst) + 1
	start := a.source.Uint64() % count
	for i := range count {
		port := a.ranges.NodePortFirst + int32((start+i)%count)
		if !used[port] && a.view.Get(NodePortKey(port)) == nil {
			used[port] = true
			return port
		}
	}
	a.fail(field.InternalError(path, fmt.Errorf("failed to allocate a nodePort: range is full")))
	return 0
}
