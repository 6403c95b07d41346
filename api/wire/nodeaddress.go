package wire

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// AddressesOf returns a node's status.addresses, with the IPs of its AnnotationNodeIP and
// AnnotationSecondaryNodeIP as the first InternalIPs. Agents up to v0.3.0 write no annotation. The
// result is read-only.
func AddressesOf(node *corev1.Node) []corev1.NodeAddress {
	listed := node.Status.Addresses
	own := make([]corev1.NodeAddress, 0, 2)
	for _, key := range []string{AnnotationNodeIP, AnnotationSecondaryNodeIP} {
		if text := node.Annotations[key]; text != "" {
			if _, err := netip.ParseAddr(text); err == nil {
				own = append(own, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: text})
			}
		}
	}
	if len(listed) >= len(own) && slices.Equal(listed[:len(own)], own) {
		return listed
	}
	return slices.Concat(own, slices.DeleteFunc(slices.Clone(listed), func(a corev1.NodeAddress) bool { return slices.Contains(own, a) }))
}

// NodeIPs returns a node's first InternalIP of each family, in the order of AddressesOf.
func NodeIPs(node *corev1.Node) (ips []netip.Addr) {
	for _, a := range AddressesOf(node) {
		if a.Type != corev1.NodeInternalIP {
			continue
		}
		if ip, err := netip.ParseAddr(a.Address); err == nil && (len(ips) == 0 || len(ips) == 1 && ips[0].Is4() != ip.Is4()) {
			ips = append(ips, ip)
		}
	}
	return ips
}

// sharedRange is for carrier NAT, and VPNs use it too.
var sharedRange = netip.MustParsePrefix("100.64.0.0/10")

// IsPublicIP reports whether strangers may be on the way to an address.
func IsPublicIP(ip netip.Addr) bool {
	return ip.IsGlobalUnicast() && !ip.IsPrivate() && !sharedRange.Contains(ip)
}

// FamilyOf returns the family of an IP.
func FamilyOf(ip netip.Addr) corev1.IPFamily {
	if ip.Is4() {
		return corev1.IPv4Protocol
	}
	return corev1.IPv6Protocol
}
