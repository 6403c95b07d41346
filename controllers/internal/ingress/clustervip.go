package ingress

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// The cluster's VIP, from the servers' vip setting, is the proxy's VIP with one more port. Each node
// forwards that port to the servers. An agent owns the address, so sites serve while all servers are down.

// hasClusterVIP reports whether the VIP needs an owner even if the proxy is not in use.
func (p *pass) hasClusterVIP() bool {
	return p.Config.VIP.IsValid() || servesAPI(plan.Lookup[*corev1.Service](p.World, res.Services, vipName.Namespace, vipName.Name))
}

func servesAPI(s *corev1.Service) bool {
	return s != nil && slices.ContainsFunc(s.Spec.Ports, isAPIPort)
}

func isAPIPort(p corev1.ServicePort) bool { return p.Name == wire.IngressAPIPort }

// requestClusterVIP gives the Service the address and the API's port. A leader without the setting
// removes neither: servers differ during a rolling change, and clients depend on the address.
func (p *pass) requestClusterVIP(s *corev1.Service) {
	if !p.Config.VIP.IsValid() {
		return
	}
	s.Spec.LoadBalancerIP = p.Config.VIP.Addr().String()
	number := int32(p.Config.VIP.Port())
	port := corev1.ServicePort{Name: wire.IngressAPIPort, Protocol: corev1.ProtocolTCP, Port: number, TargetPort: intstr.FromInt32(number)}
	if i := slices.IndexFunc(s.Spec.Ports, isAPIPort); i >= 0 {
		s.Spec.Ports[i] = port
	} else {
		s.Spec.Ports = append(s.Spec.Ports, port)
	}
}

// apiCandidates returns the nodes that may own the cluster's VIP. While no proxy serves, the API still
// needs an owner: a node that is or would be an ingress node, or else any live one.
func (p *pass) apiCandidates(serving []*ingressNode) []*ingressNode {
	candidates := slices.Clone(serving)
	unable := func(n *ingressNode) bool { return !n.live || n.excluded || n.address == "" || !n.forwardsAPI }
	if len(candidates) == 0 {
		candidates = slices.DeleteFunc(chooseNodes(p.AllNodes()), unable)
	}
	if len(candidates) == 0 {
		for _, node := range p.AllNodes() {
			candidates = append(candidates, &ingressNode{Node: node, nodeSummary: summarize(node)})
		}
	}
	candidates = slices.DeleteFunc(candidates, unable)
	if len(candidates) == 0 { // outdated agents serve at least the sites
		return serving
	}
	return candidates
}
