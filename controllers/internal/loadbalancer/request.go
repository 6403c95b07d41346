package loadbalancer

import (
	"fmt"
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lbstatus"
)

// requested returns the address that the Service asks for, or "". It may be malformed, or of the other family.
func (b *balancer) requested() string {
	listed := lbstatus.RequestOf(b.service).Addresses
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

// staysAt reports whether the Service keeps the VIP that it has, although an annotation asks for ip.
func (b *balancer) staysAt(ip netip.Addr) bool {
	moves := b.service.Spec.LoadBalancerIP != "" || lbstatus.RequestOf(b.service).Moves
	return !moves && b.current().IsValid() && b.current() != ip
}

// unfollowedRequest returns the warning for a Service that keeps its addresses against an annotation, or "" if it has
// no such annotation.
func unfollowedRequest(s *corev1.Service) string {
	listed := lbstatus.RequestOf(s).Addresses
	if len(listed) == 0 {
		return ""
	}
	return fmt.Sprintf("An annotation asks for %s, but the Service keeps the address that it has, because clients may use it. "+
		"To move the Service, set spec.loadBalancerIP. To keep it there, remove the annotation", strings.Join(listed, ", "))
}
