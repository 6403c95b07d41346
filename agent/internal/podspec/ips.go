package podspec

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// StatusIPs returns the IPs in a pod's status, the primary one first.
func StatusIPs(pod *corev1.Pod) (ips []netip.Addr) {
	for _, p := range append([]corev1.PodIP{{IP: pod.Status.PodIP}}, pod.Status.PodIPs...) {
		if ip, err := netip.ParseAddr(p.IP); err == nil && !slices.Contains(ips, ip) {
			ips = append(ips, ip)
		}
	}
	return ips
}
