package endpointslice

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
)

// TypeOf returns the family of an IP address, or "" for other text.
func TypeOf(address string) discoveryv1.AddressType {
	switch ip, err := netip.ParseAddr(address); {
	case err != nil || ip.Is4In6() || ip.Zone() != "":
		return ""
	case ip.Is4():
		return discoveryv1.AddressTypeIPv4
	}
	return discoveryv1.AddressTypeIPv6
}

// Types returns the families of a Service, the primary first. There is at least one.
func Types(s *corev1.Service) []discoveryv1.AddressType {
	if len(s.Spec.IPFamilies) == 0 {
		return []discoveryv1.AddressType{discoveryv1.AddressTypeIPv4}
	}
	types := make([]discoveryv1.AddressType, len(s.Spec.IPFamilies))
	for i, family := range s.Spec.IPFamilies {
		types[i] = discoveryv1.AddressType(family)
	}
	return types
}

// PodAddresses returns a pod's first IP of each family.
func PodAddresses(pod *corev1.Pod) (addresses []string) {
	add := func(address string) {
		if family := TypeOf(address); family != "" && !slices.ContainsFunc(addresses, func(a string) bool { return a == address || TypeOf(a) == family }) {
			addresses = append(addresses, address)
		}
	}
	add(pod.Status.PodIP)
	for _, ip := range pod.Status.PodIPs {
		add(ip.IP)
	}
	return addresses
}
