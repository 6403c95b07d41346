// Package lentports says which ports of the cluster's VIP lead to a LoadBalancer Service.
//
// An administrator lends ports to a namespace. The leader gives them to Services there, and lists them in each Service's
// status. Nodes forward only what that status lists, so a tenant gains nothing by adding port 443 to the spec.
//
// Such a Service has no owner node, and its addresses have the mode Proxy. So an agent that does not know loans
// neither announces the VIP for it, nor forwards any of its ports.
package lentports

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// Annotation on a Namespace lists the ports that are lent to it, such as "22,1883,5060/UDP,6000-6010".
	Annotation = "shepherd.io/vip-ports"
	// Condition marks a Service whose addresses are those of the cluster's VIP. Its message names a port that is closed.
	Condition = "shepherd.io/AtClusterVIP"
)

// Borrows reports whether the leader has given a Service ports of the cluster's VIP.
func Borrows(s *corev1.Service) bool {
	isMark := func(c metav1.Condition) bool { return c.Type == Condition }
	isOurs := s.Spec.Type == corev1.ServiceTypeLoadBalancer && s.Spec.LoadBalancerClass == nil
	return isOurs && len(s.Status.LoadBalancer.Ingress) > 0 && slices.ContainsFunc(s.Status.Conditions, isMark)
}

// Port is a port of a VIP.
type Port struct {
	IP       netip.Addr
	Protocol corev1.Protocol
	Number   int32
}

// Of returns the ports that a Service has borrowed.
func Of(s *corev1.Service) (ports []Port) {
	if !Borrows(s) {
		return nil
	}
	for _, in := range s.Status.LoadBalancer.Ingress {
		ip, err := netip.ParseAddr(in.IP)
		for _, p := range in.Ports {
			if err == nil && p.Error == nil {
				ports = append(ports, Port{ip, p.Protocol, p.Port})
			}
		}
	}
	return ports
}
