// Package servicespec defaults and validates Services, and carries allocated values over an update.
// The allocation of cluster IPs and node ports reads the store, so it is in package resource.
package servicespec

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// IsHeadless reports whether a Service has clusterIP None.
func IsHeadless(s *corev1.ServiceSpec) bool { return s.ClusterIP == corev1.ClusterIPNone }

// isExternal reports whether the service is reached from outside.
func isExternal(s *corev1.ServiceSpec) bool {
	return s.Type == corev1.ServiceTypeLoadBalancer || s.Type == corev1.ServiceTypeNodePort ||
		(s.Type == corev1.ServiceTypeClusterIP && len(s.ExternalIPs) > 0)
}

// HasNodePorts reports whether the type of a Service allows node ports.
func HasNodePorts(s *corev1.ServiceSpec) bool {
	return s.Type == corev1.ServiceTypeNodePort || s.Type == corev1.ServiceTypeLoadBalancer
}

// AllocatesNodePorts reports whether a port without a nodePort gets one, given HasNodePorts.
func AllocatesNodePorts(s *corev1.ServiceSpec) bool {
	return s.Type != corev1.ServiceTypeLoadBalancer || s.AllocateLoadBalancerNodePorts == nil || *s.AllocateLoadBalancerNodePorts
}

// NeedsHealthCheckPort reports whether a Service needs a healthCheckNodePort.
func NeedsHealthCheckPort(s *corev1.ServiceSpec) bool {
	return s.Type == corev1.ServiceTypeLoadBalancer && s.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
}

// IPFamilyOf returns the family of an IP or CIDR. It is IPv4 for anything without a colon.
func IPFamilyOf(ip string) corev1.IPFamily {
	if strings.Contains(ip, ":") {
		return corev1.IPv6Protocol
	}
	return corev1.IPv4Protocol
}
