package service

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lbstatus"
	"github.com/shepherd-project/shepherd/api/wire/lentports"
)

// reduceBalancer adds what the leader has decided about a load balancer.
func reduceBalancer(s *corev1.Service, out *Service) {
	_, otherProxy := s.Labels[labelProxy]
	out.AtNodes = lbstatus.UsesNodeAddresses(s) && !otherProxy
	for _, p := range lentports.Of(s) {
		if protocol, ok := ProtocolOf(&p.Protocol); ok && !otherProxy {
			out.Borrowed = append(out.Borrowed, FrontAt(p.IP, protocol, uint16(p.Number)))
		}
	}
	if out.VIPOwner = s.Annotations[wire.AnnotationVIPOwner]; out.VIPOwner == "" {
		return
	}
	for _, in := range s.Status.LoadBalancer.Ingress {
		ip, ok := parse(in.IP)
		if ok && ip.IsGlobalUnicast() {
			out.VIPs = append(out.VIPs, ip)
		}
	}
}

// Exposed returns the Services that have a VIP, the nodes' addresses or a node port, the oldest first.
// They are read-only.
func (st *State) Exposed() (exposed []*Service) {
	for _, s := range st.inOrder() {
		if s.AtNodes || len(s.VIPs) > 0 || slices.ContainsFunc(s.Ports, func(p Port) bool { return p.NodePort != 0 }) {
			exposed = append(exposed, s)
		}
	}
	return exposed
}

// nodeBalancers adds the load balancer ports that are open at the node's own addresses. They are claimed
// last, so that they shadow no node port or host port.
func (p *planner) nodeBalancers(byAge []*Service) {
	for _, s := range byAge {
		if !s.AtNodes {
			continue
		}
		for i := range s.Ports {
			port := &s.Ports[i]
			p.external(s, port, slices.DeleteFunc(slices.Clone(p.node.Balancers[s.Name]), func(f Front) bool {
				return f.Protocol != port.Protocol || f.Port != port.Port || !p.family.Has(f.IP)
			}))
		}
	}
}

// borrowed returns a port's frontends at the cluster's VIP.
func (p *planner) borrowed(s *Service, port *Port) (fronts []Front) {
	for _, f := range s.Borrowed {
		if f.Protocol == port.Protocol && f.Port == port.Port && p.family.Has(f.IP) {
			fronts = append(fronts, f)
		}
	}
	return fronts
}

// isBalancer reports whether a frontend is one of a Service's load balancer.
func (p *planner) isBalancer(s *Service, f Front) bool {
	return slices.Contains(s.balancers(p.family), f.IP) || slices.Contains(p.node.Balancers[s.Name], f) || slices.Contains(s.Borrowed, f)
}
