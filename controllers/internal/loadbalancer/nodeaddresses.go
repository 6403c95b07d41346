package loadbalancer

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lbstatus"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// labelOtherProxy marks a Service that nodes do not forward, such as that of the ingress proxy.
const labelOtherProxy = "service.kubernetes.io/service-proxy-name"

func hasRole(node *corev1.Node) bool {
	_, labeled := node.Labels[lbstatus.LabelRole]
	return labeled
}

// splitByAddresses separates the Services that use the nodes' own addresses from those with VIPs. While
// any node has the role, they are all that neither have a VIP nor ask for one. Each is listed once.
func splitByAddresses(p *plan.Plan, all []*balancer, nodes []*corev1.Node) (withVIPs, atNodes []*balancer) {
	offered := slices.ContainsFunc(nodes, hasRole)
	for i, b := range all {
		s, first := b.service, i == 0 || all[i-1].service != b.service
		_, otherProxy := s.Labels[labelOtherProxy]
		has := lbstatus.UsesNodeAddresses(s)
		wantsOwnAddress := s.Spec.LoadBalancerIP != "" || (!has && len(lbstatus.RequestOf(s).Addresses) > 0)
		wants := offered && !otherProxy && !wantsOwnAddress
		switch {
		case !has && (!wants || len(s.Status.LoadBalancer.Ingress) > 0):
			withVIPs = append(withVIPs, b)
		case !first:
		case wants:
			atNodes = append(atNodes, b)
		default:
			p.Add(updateService(s, nil)) // a node's address must not become its VIP; the next pass allocates one
		}
	}
	return withVIPs, atNodes
}

// balancerNode is a live node with the role.
type balancerNode struct {
	*corev1.Node
	ports lbstatus.Report
	// preferred is false for a node that is drained or cannot serve. It is listed only if no other one is.
	// The ports stay open while an agent restarts.
	preferred bool
}

// planNodeAddresses lists in each Service the nodes that have opened its ports.
func planNodeAddresses(w *plan.World, p *plan.Plan, all []*balancer, nodes []*corev1.Node, fit map[string]bool) {
	if len(all) == 0 {
		return
	}
	var live []balancerNode
	for _, node := range nodes {
		_, excluded := node.Labels[corev1.LabelNodeExcludeBalancers]
		if hasRole(node) && !excluded && node.DeletionTimestamp == nil && wire.HealthOf(node) != wire.NodeDown {
			live = append(live, balancerNode{node, lbstatus.ReportOf(node, lbstatus.NodePorts), fit[node.Name] && handicapOf(node)&^stopping == 0})
		}
	}
	slices.SortFunc(live, func(a, b balancerNode) int { return cmp.Compare(a.Name, b.Name) })
	for _, b := range all {
		addresses, problem := nodeAddresses(b, live)
		updated := b.service.DeepCopy()
		updated.Status.LoadBalancer.Ingress = addresses
		metav1.SetMetaDataAnnotation(&updated.ObjectMeta, resource.AnnotationHolder, "")
		setConditions(updated, nil)
		if !apiequality.Semantic.DeepEqual(b.service, updated) {
			p.Add((&plan.Change{}).Update(b.service, updated))
		}
		if problem = cmp.Or(problem, unfollowedRequest(b.service)); problem != "" {
			p.Add(w.WarnBlocked(b.service, plan.Event{Source: eventSource, Reason: "SyncLoadBalancerFailed", Message: problem}))
			p.RequeueAfter(plan.EventRepeatInterval)
		}
	}
}

// nodeAddresses returns a Service's addresses, and the first problem that a node has with its ports.
func nodeAddresses(b *balancer, nodes []balancerNode) (addresses []corev1.LoadBalancerIngress, problem string) {
	if len(nodes) == 0 {
		return nil, "No node with the label " + lbstatus.LabelRole + " is Ready. See: sheepctl get nodes"
	}
	s := b.service
	var lastResort []corev1.LoadBalancerIngress
	for _, n := range nodes {
		ports, open, why := n.portsOf(s)
		problem = cmp.Or(problem, why)
		if !open || s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal && !b.ready[n.Name] {
			continue
		}
		for _, family := range endpointslice.Types(s) {
			ip := publicAddress(n.Node, corev1.IPFamily(family))
			in := corev1.LoadBalancerIngress{IP: ip, IPMode: new(corev1.LoadBalancerIPModeProxy), Ports: ports}
			switch {
			case ip == "":
				problem = cmp.Or(problem, fmt.Sprintf("Node %s has no %s address", n.Name, family))
			case n.preferred:
				addresses = append(addresses, in)
			default:
				lastResort = append(lastResort, in)
			}
		}
	}
	if len(addresses) == 0 {
		return lastResort, problem
	}
	return addresses, problem
}

// portsOf reports whether the node has opened any of a Service's ports, so a Service that gains a port
// which is in use keeps its addresses. It also returns the state of each, and why one was refused.
func (n balancerNode) portsOf(s *corev1.Service) (ports []corev1.PortStatus, open bool, problem string) {
	for _, port := range s.Spec.Ports {
		status := corev1.PortStatus{Port: port.Port, Protocol: port.Protocol}
		switch n.ports[lbstatus.PortSubject(s.Namespace, s.Name, port.Port, port.Protocol)] {
		case "":
			continue // the node has not seen it yet
		case lbstatus.PortOpen:
			open = true
		default:
			status.Error = new("PortUnavailable")
		}
		ports = append(ports, status)
	}
	why := lbstatus.PortProblem(s, n.Name, n.ports)
	if why == "" {
		return ports, open, ""
	}
	return ports, open, "The " + why + ". Choose another port, or free this one"
}

// publicAddress returns a node's external IP of a family, or else its internal one, or "".
func publicAddress(node *corev1.Node, family corev1.IPFamily) string {
	for _, kind := range []corev1.NodeAddressType{corev1.NodeExternalIP, corev1.NodeInternalIP} {
		for _, a := range wire.AddressesOf(node) {
			ip, err := netip.ParseAddr(a.Address)
			if err == nil && a.Type == kind && wire.FamilyOf(ip) == family {
				return ip.String()
			}
		}
	}
	return ""
}
