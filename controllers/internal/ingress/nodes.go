package ingress

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	routes "github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// automaticNodes is how many ingress nodes the leader chooses if no node has the role's label.
const automaticNodes = 3

// nodeSummary is all of a Node that this controller reads, but for its evidence.
type nodeSummary struct {
	mark, address                    string
	secondary                        string // its address of the other IP family, in a dual-stack cluster
	labeled, excluded, tainted, live bool
	// chosen is set if it has the mark. That is empty while no route exists, so that the same nodes
	// serve after the cluster's only route was deleted and created again.
	chosen bool
	// reports is false if another program than Shepherd's agent runs the node.
	reports bool
	// forwardsAPI is false for an outdated agent too.
	forwardsAPI bool
}

func summarize(node *corev1.Node) nodeSummary {
	s := nodeSummary{mark: node.Annotations[wire.AnnotationIngressNode],
		live: wire.HealthOf(node).Serves() && node.DeletionTimestamp == nil}
	s.reports = nodefeature.OwnAgent(node)
	s.forwardsAPI = nodefeature.SupportedAgent(node)
	_, s.chosen = node.Annotations[wire.AnnotationIngressNode]
	_, s.labeled = node.Labels[wire.LabelIngressRole]
	_, s.excluded = node.Labels[corev1.LabelNodeExcludeBalancers]
	s.tainted = slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return !strings.HasPrefix(t.Key, "node.kubernetes.io/") })
	for _, a := range wire.AddressesOf(node) {
		if a.Type == corev1.NodeExternalIP || a.Type == corev1.NodeInternalIP && s.address == "" {
			s.address = a.Address
		}
	}
	for _, a := range wire.AddressesOf(node) {
		if len(node.Spec.PodCIDRs) > 1 && endpointslice.TypeOf(a.Address) != endpointslice.TypeOf(s.address) &&
			(a.Type == corev1.NodeExternalIP || a.Type == corev1.NodeInternalIP && s.secondary == "") {
			s.secondary = a.Address
		}
	}
	return s
}

// ingressNode is a node that was chosen.
type ingressNode struct {
	*corev1.Node
	nodeSummary
	evidence routes.Evidence // empty unless it is live, is marked and reports
}

// chooseNodes returns the labeled nodes. Without any, it keeps the marked ones, also lost ones,
// because DNS records point at them. It adds the oldest live nodes, so that a machine that has just
// joined gets no TLS keys while others would do.
func chooseNodes(all []*corev1.Node) (chosen []*ingressNode) {
	var labeled, free []*ingressNode
	for _, node := range all {
		switch n := (ingressNode{Node: node, nodeSummary: summarize(node)}); {
		case n.labeled:
			labeled = append(labeled, new(n))
		case n.excluded:
		case n.chosen:
			chosen = append(chosen, new(n))
		case n.live:
			free = append(free, new(n))
		}
	}
	if len(labeled) > 0 {
		return labeled
	}
	if missing := automaticNodes - len(chosen); missing > 0 {
		slices.SortStableFunc(free, func(a, b *ingressNode) int {
			if a.tainted == b.tainted {
				return a.CreationTimestamp.Compare(b.CreationTimestamp.Time)
			} else if a.tainted {
				return 1
			}
			return -1
		})
		chosen = append(chosen, free[:min(missing, len(free))]...)
		slices.SortFunc(chosen, func(a, b *ingressNode) int { return cmp.Compare(a.Name, b.Name) })
	}
	return chosen
}

// planNodes marks the ingress nodes, and unmarks all others. It reports whether nothing is to do.
func (p *pass) planNodes() (settled bool) {
	all, marks := p.AllNodes(), map[string]string{}
	if len(p.result.Table.Listeners) > 0 {
		if p.front.starting = len(p.result.Recorded) == 0; p.front.starting {
			return false
		}
		p.front.nodes = chooseNodes(all)
	}
	mark := wire.IngressOnly
	if p.hasGatewayAPI() {
		mark = wire.IngressWithGateways
	}
	for _, n := range p.front.nodes {
		if marks[n.Name] = mark; n.live && n.reports && n.mark != "" && n.address != "" {
			n.evidence = routes.EvidenceOf(n.Node)
		}
	}
	settled = true
	for _, node := range all {
		mark := marks[node.Name]
		old, chosen := node.Annotations[wire.AnnotationIngressNode]
		if old != mark || chosen && mark == "" && len(marks) > 0 {
			settled = false
			p.plan.Add(p.markNode(node, mark))
		}
	}
	return settled
}

func (p *pass) markNode(node *corev1.Node, mark string) *plan.Change {
	updated := node.DeepCopy()
	metav1.SetMetaDataAnnotation(&updated.ObjectMeta, wire.AnnotationIngressNode, mark)
	if mark == "" && len(p.result.Table.Listeners) > 0 {
		delete(updated.Annotations, wire.AnnotationIngressNode)
	}
	c := (&plan.Change{}).Update(node, updated)
	if mark != "" && node.Annotations[wire.AnnotationIngressNode] == "" {
		p.RecordEvent(c, node, plan.Event{Source: eventSource, Reason: "IngressNodeChosen",
			Message: "This node runs the ingress proxy. The label " + wire.LabelIngressRole + " chooses others"})
	}
	return c
}

// front is where clients reach the proxy.
type front struct {
	// starting says that the nodes are chosen in the next pass.
	starting bool
	nodes    []*ingressNode
	// vips has at most one VIP of each IP family; vipOwner is the node that announces them.
	vips     []string
	vipOwner string
	// vipProblem says why a VIP is left out of vips.
	vipProblem *routes.Problem
	// lent has the TCP ports of the VIP that lead to Services. It is nil until a listener needs it.
	lent map[int32]bool
}

// addresses returns where there is evidence that all the ports are served. A node with a frozen table
// counts only for an object that has its address already, among published.
func (f *front) addresses(published []string, ports ...uint16) (addresses []string) {
	serves := func(n *ingressNode) bool {
		return n.evidence.Serves(ports...) || n.evidence.Accepts(ports...) && slices.Contains(published, cmp.Or(cmp.Or(f.vips...), n.address))
	}
	candidates := f.nodes
	if len(f.vips) > 0 {
		candidates = f.vipCandidates()
	}
	for _, n := range candidates {
		if serves(n) {
			if addresses = append(addresses, n.address); n.secondary != "" {
				addresses = append(addresses, n.secondary)
			}
		}
	}
	if len(f.vips) == 0 || len(addresses) == 0 {
		return addresses
	}
	// An owner that is no candidate is about to be replaced, and the VIP stays published meanwhile.
	if f.vipOwner == "" || slices.ContainsFunc(candidates, func(n *ingressNode) bool { return n.Name == f.vipOwner && !serves(n) }) {
		return nil
	}
	return f.vips
}

// vipCandidates are the serving nodes with the fewest ports that have failed. Ports 80 and 443 count
// first. A port that was not tried yet does not count, so a new listener does not move the VIP.
func (f *front) vipCandidates() (best []*ingressNode) {
	fewest := -1
	for _, n := range f.nodes {
		failed, serving := 0, false
		for port := range n.evidence {
			switch {
			case n.evidence.Accepts(port):
				serving = true
			case port == routes.PortHTTP || port == routes.PortHTTPS:
				failed += 1 << 16
			default:
				failed++
			}
		}
		switch {
		case !serving || n.excluded:
		case fewest < 0 || failed < fewest:
			fewest, best = failed, []*ingressNode{n}
		case failed == fewest:
			best = append(best, n)
		}
	}
	return best
}

// portProblem names the first node on which one of the ports has failed.
func (f *front) portProblem(ports ...uint16) *routes.Problem {
	for _, n := range f.nodes {
		for _, port := range ports {
			switch n.evidence[port] {
			case routes.PortInUse:
				return &routes.Problem{Reason: "PortUnavailable", Message: fmt.Sprintf(
					"Port %d is in use by another program on node %s. Stop that program, or choose other nodes with the label %s", port, n.Name, wire.LabelIngressRole)}
			case routes.PortFrozen:
				return &routes.Problem{Reason: "PortUnavailable", Message: fmt.Sprintf(
					"The routing table is too large for node %s, which serves its earlier routes and no new ones. See: sheepctl describe node %[1]s", n.Name)}
			case routes.PortFailed:
				return &routes.Problem{Reason: "PortUnavailable", Message: fmt.Sprintf("The proxy cannot serve port %d on node %s. See: sheepctl describe node %[2]s", port, n.Name)}
			}
		}
	}
	return nil
}

// waitProblem says why there is no address although no port has failed.
func (f *front) waitProblem() *routes.Problem {
	if len(f.nodes) == 0 {
		return &routes.Problem{Reason: "NoIngressNode", Message: "No node is Ready to run the proxy. See: sheepctl get nodes"}
	}
	var names []string
	for _, n := range f.nodes[:min(len(f.nodes), automaticNodes)] {
		names = append(names, n.Name)
	}
	return &routes.Problem{Reason: "NoIngressNode", Message: fmt.Sprintf(
		"No ingress node reports that its proxy serves. Check that %s is Ready and has an agent of this release, or choose other nodes with the label %s",
		strings.Join(names, " or "), wire.LabelIngressRole)}
}
