package wire

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// AddressesOf returns a node's status.addresses, with the IP of its AnnotationNodeIP as the first
// InternalIP. Agents up to v0.3.0 write no annotation. The result is read-only.
func AddressesOf(node *corev1.Node) []corev1.NodeAddress {
	listed := node.Status.Addresses
	own := corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: node.Annotations[AnnotationNodeIP]}
	if len(listed) > 0 && listed[0] == own {
		return listed
	}
	if _, err := netip.ParseAddr(own.Address); err != nil {
		return listed
	}
	return append([]corev1.NodeAddress{own}, slices.DeleteFunc(slices.Clone(listed), func(a corev1.NodeAddress) bool { return a == own })...)
}
