package trace

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/network/netsync"
	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/podrun"
)

// forward follows a connection from a node to its destination: the sender's egress policies, the
// route to the other node, and the receiver's ingress policies.
func (t *tracer) forward(node *corev1.Node, from netip.Addr, to netip.AddrPort, viaService bool, hops int) error {
	if from == to.Addr() {
		return t.end(true, "%s is the pod itself; NetworkPolicies do not apply", to)
	}
	sender, receiver, there := t.pods[from], t.pods[to.Addr()], t.nodes[to.Addr()]
	if sender != nil && sender.Spec.NodeName == node.Name && (there == nil || there.Name != node.Name) {
		if allowed, err := t.checkPolicies("sends", sender, from, to); err != nil || !allowed {
			return err
		}
	}
	if receiver != nil {
		there = t.node(receiver.Spec.NodeName)
	}
	hook, marked := "forward", true
	if receiver == nil && there != nil && there.Name == node.Name {
		hook, marked = "input", viaService && hops == 0
	} else if t.pod.Spec.HostNetwork && hops == 0 {
		hook, marked = "output", viaService || receiver != nil
	}
	if !t.firewall(node, hook, marked, to) {
		return nil
	}
	if there == nil {
		return t.outside(node, to)
	}
	if there.Name != node.Name {
		if ok := t.route(node, there, to); !ok {
			return nil
		}
		if receiver == nil || sender == nil || sender.Spec.NodeName != node.Name {
			from = netip.Addr{}
			if r := routeTo(node, node, to.Addr()); r != nil && r.NodeIP.Is4() == to.Addr().Is4() {
				from = r.NodeIP // masquerade
			}
		}
		if receiver == nil { // the port may be a node port or a host port
			return t.enter(there, from, to, hops)
		}
		if !t.firewall(there, "forward", true, to) {
			return nil
		}
	}
	if receiver == nil {
		return t.end(true, "%s is node %s itself", to, there.Name)
	}
	// NetworkPolicies do not apply to traffic from a node to its own pods.
	if own := t.nodes[from]; own == nil || own.Name != there.Name {
		if allowed, err := t.checkPolicies("receives", receiver, from, to); err != nil || !allowed {
			return err
		}
	}
	return t.end(true, "%s%s", to, t.ownerText(to.Addr()))
}

// enter follows a connection to another node's own address.
func (t *tracer) enter(there *corev1.Node, from netip.Addr, to netip.AddrPort, hops int) error {
	if t.lookup(there, to, false) != nil {
		return t.dispatch(there, from, to, false, hops+1)
	}
	if !t.firewall(there, "input", false, to) {
		return nil
	}
	return t.end(true, "%s is node %s itself", to, there.Name)
}

// outside follows a connection to an address that no pod or node has.
func (t *tracer) outside(node *corev1.Node, to netip.AddrPort) error {
	for i := range t.Nodes {
		if r := routeTo(node, &t.Nodes[i], to.Addr()); r != nil && r.PodCIDR.Contains(to.Addr()) {
			return t.end(false, "no pod has the address %s, which is in the pod CIDR of node %s", to.Addr(), r.Name)
		}
	}
	t.addStep("route", "%s is outside the cluster, and sees the IP of node %s (masquerade) unless it is in --masquerade-exempt", to.Addr(), node.Name)
	return t.end(true, "%s, if the external network routes there", to)
}

// routeTo returns the route to another node for the family of an address, or nil.
func routeTo(node, there *corev1.Node, ip netip.Addr) *network.NodeRoute {
	for _, r := range netsync.RoutesTo(node, there) {
		if nft.FamilyOf(ip).Has(r.PodCIDR.Addr()) {
			return &r
		}
	}
	return nil
}

// route adds the step from one node to another, and reports whether it succeeds.
func (t *tracer) route(node, there *corev1.Node, to netip.AddrPort) bool {
	from, target := routeTo(there, node, to.Addr()), routeTo(node, there, to.Addr())
	if from == nil || target == nil {
		_ = t.end(false, "%s is not reached: node %s or %s has no pod CIDR yet", to, node.Name, there.Name)
		return false
	}
	way := "the network between them"
	if t.pods[to.Addr()] != nil {
		var others []network.NodeRoute
		for i := range t.Nodes {
			if r := routeTo(node, &t.Nodes[i], to.Addr()); r != nil && r.Name != node.Name {
				others = append(others, *r)
			}
		}
		var err error
		if way, err = t.podPath(node, *from, *target, others); err != nil {
			_ = t.end(false, "%s is not reached from node %s: %v", to, node.Name, err)
			return false
		}
	}
	text := ""
	if !wire.NodeReady(there) {
		text = "; that node is not ready and may be down"
	}
	t.addStep("route", "from node %s to node %s (%s) by %s%s", node.Name, there.Name, target.NodeIP, way, text)
	return true
}

// checkPolicies evaluates the policies of the sending or the receiving pod.
func (t *tracer) checkPolicies(does string, pod *corev1.Pod, from netip.Addr, to netip.AddrPort) (bool, error) {
	ip := from
	if does == "receives" {
		ip = to.Addr()
	}
	if !from.IsValid() {
		return true, nil
	}
	j := t.judges[ip]
	if j == nil {
		own := policy.Pod{Namespace: pod.Namespace, Labels: podrun.PolicyLabels(pod), IP: ip, Ports: service.NamedPorts(pod)}
		j = policy.NewJudge(t.policies, own)
		t.judges[ip] = j
	}
	v, err := j.Verdict(policy.Between(from, to, t.protocol))
	if err != nil {
		return false, err
	}
	for _, name := range v.Asked {
		if err := t.policyErrors[name]; err != nil {
			t.addStep("policy", "part of a policy is not supported and allows no traffic: %v", err)
		}
	}
	who := "pod " + pod.Namespace + "/" + pod.Name
	switch {
	case len(v.Asked) == 0:
		t.addStep("policy", "none restricts what %s %s", who, does)
	case v.Allowed:
		t.addStep("policy", "%s allows what %s %s", nameList(v.By), who, does)
	default:
		t.addStep("policy", "%s restricts what %s %s, and no rule allows this", nameList(v.Asked), who, does)
		return false, t.end(false, "%s: refused on node %s", to, pod.Spec.NodeName)
	}
	return v.Allowed, nil
}

func nameList(names []service.Name) string {
	var out []string
	for _, n := range names {
		out = append(out, n.Namespace+"/"+n.Name)
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}
