package loadbalancer

import (
	"cmp"
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// metalLBAddresses returns the addresses that a Service asks MetalLB for: one, or one of each family.
func metalLBAddresses(s *corev1.Service) []string {
	text := cmp.Or(s.Annotations["metallb.io/loadBalancerIPs"], s.Annotations["metallb.universe.tf/loadBalancerIPs"])
	return strings.Fields(strings.ReplaceAll(text, ",", " "))
}

// requested returns the address that the Service asks for, or "". It may be malformed, or of the other family.
func (b *balancer) requested() string {
	listed := metalLBAddresses(b.service)
	if b.service.Spec.LoadBalancerIP != "" || len(listed) == 0 {
		return b.service.Spec.LoadBalancerIP
	}
	for _, text := range listed {
		if ip, err := netip.ParseAddr(text); err != nil || wire.FamilyOf(ip) == b.family {
			return text
		}
	}
	return listed[0]
}
