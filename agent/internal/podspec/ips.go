package podspec

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// IPs are the addresses of a pod and of its node, the primary ones first. The node knows them before
// the server does.
type IPs struct{ Pod, Host []netip.Addr }

// Primary returns the first address as text, or "" if there is none.
func Primary(ips []netip.Addr) string { return joinIPs(ips[:min(len(ips), 1)]) }

func joinIPs(ips []netip.Addr) string {
	texts := make([]string, len(ips))
	for i, ip := range ips {
		texts[i] = ip.String()
	}
	return strings.Join(texts, ",")
}

// StatusIPs returns the IPs in a pod's status, the primary one first.
func StatusIPs(pod *corev1.Pod) (ips []netip.Addr) {
	for _, p := range append([]corev1.PodIP{{IP: pod.Status.PodIP}}, pod.Status.PodIPs...) {
		if ip, err := netip.ParseAddr(p.IP); err == nil && !slices.Contains(ips, ip) {
			ips = append(ips, ip)
		}
	}
	return ips
}
