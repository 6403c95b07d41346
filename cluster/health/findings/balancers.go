package findings

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lbstatus"
	"github.com/shepherd-project/shepherd/api/wire/lentports"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
)

const vipCheck = "vip"

func isBalancer(s *corev1.Service) bool {
	return s.Spec.Type == corev1.ServiceTypeLoadBalancer && s.DeletionTimestamp == nil
}

// hasVIP reports whether the cluster has given a Service an address that moves between nodes.
func hasVIP(s *corev1.Service) bool {
	_, managed := s.Annotations[wire.AnnotationVIPOwner]
	return isBalancer(s) && managed && !lbstatus.UsesNodeAddresses(s) && len(s.Status.LoadBalancer.Ingress) > 0
}

// checkBalancers is for those without a VIP.
func checkBalancers(v *view, out *results) {
	if v.missing(nodeInput) != nil { // the check vip says so
		return
	}
	for _, s := range v.Services {
		if !isBalancer(s) {
			continue
		}
		c := out.aboutObject("services", s.Namespace, s.Name)
		_, managed := s.Annotations[wire.AnnotationVIPOwner]
		before := len(out.found)
		switch {
		case managed && lbstatus.UsesNodeAddresses(s):
			judgeNodeAddresses(c, s, v.Nodes)
		case lentports.Borrows(s):
			judgeBorrowedPorts(c, s)
		case len(s.Status.LoadBalancer.Ingress) == 0:
			pendingBalancer(v, c, s)
		}
		for _, f := range out.found[before:] {
			explainBalancer(v, f, s)
		}
	}
}

// checkVIPs adds nothing for a cluster without VIPs.
func checkVIPs(v *view, out *results) {
	reports := lbstatus.VIPsOf(v.Nodes)
	for _, s := range v.Services {
		if !hasVIP(s) {
			continue
		}
		c := out.aboutObject("services", s.Namespace, s.Name)
		before := len(out.found)
		owner := s.Annotations[wire.AnnotationVIPOwner]
		for _, in := range s.Status.LoadBalancer.Ingress {
			if v.downKey(owner) != "" { // the reports about it are old
				c.variant(in.IP).add(Warning, "the owner of its VIP, node "+owner+", is down", "bring a node back that can take the VIP")
				break
			}
			if ip, err := netip.ParseAddr(in.IP); err == nil {
				judgeVIP(c.variant(in.IP), s, ip, reports, v.Nodes)
			}
		}
		for _, f := range out.found[before:] {
			explainBalancer(v, f, s)
		}
	}
}

// stolenProxyVIP returns a VIP of the ingress proxy for which another device responds, and the key of that finding.
func stolenProxyVIP(v *view) (vip, key string) {
	proxy := v.service(wire.IngressNamespace, wire.IngressService)
	if proxy == nil || !hasVIP(proxy) {
		return "", ""
	}
	owner := proxy.Annotations[wire.AnnotationVIPOwner]
	n := v.nodeByName[owner]
	if n == nil || n.down {
		return "", ""
	}
	reports := lbstatus.VIPsOf([]*corev1.Node{n.object}) // only the owner reports that
	for _, in := range proxy.Status.LoadBalancer.Ingress {
		if ip, err := netip.ParseAddr(in.IP); err == nil && reports.Judge(ip, owner).State == lbstatus.VIPConflict {
			return in.IP, vipCheck + ":" + subjectOf("services", proxy.Namespace, proxy.Name) + ":" + in.IP
		}
	}
	return "", ""
}

func pendingBalancer(v *view, c topic, s *corev1.Service) {
	if v.age(s) < pendingGrace {
		return
	}
	remedy := fmt.Sprintf("read its events with `sheepctl describe service %s -n %s`", s.Name, s.Namespace)
	if class := s.Spec.LoadBalancerClass; class != nil {
		remedy = "install the controller of its loadBalancerClass " + *class + ", or create it without a class"
	}
	c.quote(Failed, "its address is still Pending", v.latestWarning(s.UID), remedy)
}

// explainBalancer adds the effect, and the cause if that is elsewhere.
func explainBalancer(v *view, f *draft, s *corev1.Service) {
	if f.Status == OK {
		return
	}
	if f.Status == Failed {
		f.Rank, f.Effect = rankDown, "clients outside the cluster do not reach "+f.Subject
	}
	owner := s.Annotations[wire.AnnotationVIPOwner]
	if f.CausedBy = v.downKey(owner); f.Check == vipCheck && owner == "" {
		f.Planned, f.clue = v.outageOf(nameOf(s)).planned, noEndpoints{nameOf(s)}
	}
	if f.CausedBy == "" && f.Status == Warning && f.Check == vipCheck && owner != "" { // it moves, or its probers are down
		f.CausedBy, f.Planned = v.firstDownNode(), v.settling
	}
}

func judgeVIP(c topic, s *corev1.Service, ip netip.Addr, reports lbstatus.VIPs, nodes []*corev1.Node) {
	owner := s.Annotations[wire.AnnotationVIPOwner]
	hasProber := slices.ContainsFunc(nodes, func(n *corev1.Node) bool {
		return n.Name != owner && wire.InObserverRing(n) && nodefeature.SupportedAgent(n)
	})
	switch verdict, last := reports.Judge(ip, owner), lbstatus.Unreachable(s, ip.String()); {
	case owner == "":
		c.add(Warning, fmt.Sprintf("no node announces %s", ip), "give the Service a ready endpoint on a Ready node")
	case verdict.Failed():
		c.add(Failed, verdict.Message, verdict.Remedy)
	case verdict.State == lbstatus.VIPReachable:
		c.ok(verdict.Message)
	case verdict.State == lbstatus.VIPMoving:
		c.add(Warning, verdict.Message, "run doctor again")
	case last != "":
		cause, remedy := wire.CutRemedy(last)
		c.add(Failed, "at its last test, "+cause, remedy)
	case hasProber:
		c.add(Warning, fmt.Sprintf("not tested: no other node has reached %s, or its owner %s at the same ports", ip, owner),
			"if it has just moved, run doctor again; else let TCP to the Service's ports pass between the nodes")
	default:
		c.add(Warning, fmt.Sprintf("not tested: no other node of this release is Ready to probe %s", ip), "connect to it from another machine, or add a node")
	}
}

// judgeBorrowedPorts leaves the address itself to the check vip.
func judgeBorrowedPorts(c topic, s *corev1.Service) {
	if mark := meta.FindStatusCondition(s.Status.Conditions, lentports.Condition); mark.Message != "" {
		c.quote(Warning, "one of its ports is closed", mark.Message, "remove that port from the Service, or have it lent")
		return
	}
	c.ok("it has its ports at the cluster's VIP " + s.Status.LoadBalancer.Ingress[0].IP)
}

func judgeNodeAddresses(c topic, s *corev1.Service, nodes []*corev1.Node) {
	var addresses, conflicts []string
	for _, in := range s.Status.LoadBalancer.Ingress {
		addresses = append(addresses, in.IP)
	}
	for _, node := range nodes {
		if problem := lbstatus.PortProblem(s, node.Name, lbstatus.ReportOf(node, lbstatus.NodePorts)); problem != "" {
			conflicts = append(conflicts, problem)
		}
	}
	const remedy = "choose another port, or free this one"
	switch {
	case len(conflicts) > 0 && len(addresses) == 0:
		c.add(Failed, "it has no address: "+conflicts[0], remedy)
	case len(conflicts) > 0:
		c.add(Warning, conflicts[0], remedy)
	case len(addresses) == 0:
		c.add(Failed, "it has no address", "it needs a Ready node with the label "+lbstatus.LabelRole+", and with externalTrafficPolicy Local a ready pod there")
	default:
		c.ok("its ports are open at " + some(addresses))
	}
}
