// Package trace explains, step by step, what happens to a connection from a pod: DNS, Services,
// NetworkPolicies, firewalls and routes. It works on API objects, and sends no packet.
package trace

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/network/netsync"
	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/api/wire"
)

// World holds the API objects that a trace is computed from.
type World struct {
	Domain   string       // the cluster's
	Range    netip.Prefix // the IPv4 service CIDR; invalid if unknown
	Range6   netip.Prefix // the IPv6 one
	Pods     []corev1.Pod
	Nodes    []corev1.Node
	Services []corev1.Service
	Slices   []discoveryv1.EndpointSlice
	Policies []networkingv1.NetworkPolicy
	// Network asks a node's agent for its firewalls and probes. Nil: they are left out.
	Network func(node string) (netsync.NodeNetwork, error) `json:"-"`
}

// Call is a connection from a pod.
type Call struct {
	Namespace, Pod string
	Host           string // a name or an address
	Port           uint16
	Protocol       corev1.Protocol
}

// Step is one thing that happens to a connection.
type Step struct {
	At   string `json:"step"` // name, service, endpoint, policy, firewall, route or end
	Text string `json:"text"`
}

// Trace is what happens to a connection.
type Trace struct {
	Steps []Step `json:"steps"`
	// Ends is the number of possible destinations: a connection to a Service gets one of several
	// endpoints. Reached is how many of them are reachable.
	Ends    int `json:"ends"`
	Reached int `json:"reached"`
	// Unverified is how many of the reached ones depend on a step whose outcome is unknown.
	Unverified int `json:"unverified,omitempty"`
}

// tracer computes one trace. It calls the same code that decides on the nodes, and knows only the
// order of the decisions.
type tracer struct {
	*World
	Trace
	call         Call
	pod          *corev1.Pod
	protocol     uint8
	services     *service.State
	policies     *policy.State
	policyErrors map[service.Name]error      // the unsupported parts of policies
	pods         map[netip.Addr]*corev1.Pod  // those with an address of their own
	nodes        map[netip.Addr]*corev1.Node // by each of their addresses
	guides       map[string]*service.Guide   // of nodes, by name
	judges       map[netip.Addr]*policy.Judge
	hosts        map[string]hostState
	unverified   bool // a step since the last end is unverified
}

// New explains step by step what happens to a connection. It fails if there is no such pod, name or port.
func New(w *World, c Call) (*Trace, error) {
	t := &tracer{World: w, call: c, services: service.NewState(), policies: policy.NewState(), policyErrors: map[service.Name]error{},
		pods: map[netip.Addr]*corev1.Pod{}, nodes: map[netip.Addr]*corev1.Node{},
		guides: map[string]*service.Guide{}, judges: map[netip.Addr]*policy.Judge{}, hosts: map[string]hostState{}}
	var known bool
	if t.protocol, known = service.ProtocolOf(&c.Protocol); !known {
		return nil, fmt.Errorf("protocol %q: use TCP, UDP or SCTP", c.Protocol)
	}
	t.index()
	sources, err := t.sourceIPs()
	if err != nil {
		return nil, err
	}
	addresses, err := t.resolve()
	if err != nil {
		return nil, err
	}
	traced := false
	for _, a := range addresses {
		i := slices.IndexFunc(sources, nft.FamilyOf(a).Has)
		if i < 0 {
			continue // a client tries the next one
		}
		traced = true
		if err := t.dispatch(t.node(t.pod.Spec.NodeName), sources[i], netip.AddrPortFrom(a, c.Port), true, 0); err != nil {
			return nil, err
		}
	}
	if len(addresses) > 0 && !traced {
		return nil, fmt.Errorf("%s is an %s address, and pod %s/%s has none of that family", addresses[0], nft.FamilyOf(addresses[0]), c.Namespace, c.Pod)
	}
	return &t.Trace, nil
}

// index reduces the objects as an agent does.
func (t *tracer) index() {
	for i := range t.Services {
		s := &t.Services[i]
		t.services.SetService(service.NameOf(s), service.Reduce(s, false))
	}
	for i := range t.Slices {
		s := &t.Slices[i]
		t.services.SetSlice(service.NameOf(s), service.ReduceSlice(s))
		t.policies.SetPeers(service.NameOf(s), policy.ReducePeers(s))
	}
	for i := range t.Policies {
		p, err := policy.Reduce(&t.Policies[i])
		t.policies.SetPolicy(p.Name, p)
		t.policyErrors[p.Name] = err
	}
	for i := range t.Pods {
		pod := &t.Pods[i]
		for _, ip := range podspec.StatusIPs(pod) {
			if !pod.Spec.HostNetwork && !wire.PodFinished(pod) {
				t.pods[ip] = pod
			}
		}
	}
	slices.SortFunc(t.Nodes, func(a, b corev1.Node) int { return netsync.CompareAge(&a, &b) })
	for i := range t.Nodes {
		node := &t.Nodes[i]
		for _, ip := range nodeIPs(node) {
			t.nodes[ip] = node
		}
	}
}

func nodeIPs(node *corev1.Node) (list []netip.Addr) {
	for _, a := range wire.AddressesOf(node) {
		if ip, err := netip.ParseAddr(a.Address); err == nil && !slices.Contains(list, ip) {
			list = append(list, ip)
		}
	}
	return list
}

func (t *tracer) node(name string) *corev1.Node {
	i := slices.IndexFunc(t.Nodes, func(n corev1.Node) bool { return n.Name == name })
	if i < 0 {
		return &corev1.Node{} // a node without pods
	}
	return &t.Nodes[i]
}

// sourceIPs finds the pod, and returns its IPs.
func (t *tracer) sourceIPs() ([]netip.Addr, error) {
	name := t.call.Namespace + "/" + t.call.Pod
	i := slices.IndexFunc(t.Pods, func(p corev1.Pod) bool { return p.Namespace == t.call.Namespace && p.Name == t.call.Pod })
	if i < 0 {
		return nil, fmt.Errorf("there is no pod %s", name)
	}
	t.pod = &t.Pods[i]
	ips := podspec.StatusIPs(t.pod)
	switch {
	case wire.PodFinished(t.pod):
		return nil, fmt.Errorf("pod %s has terminated and makes no connections", name)
	case t.pod.Spec.NodeName == "":
		return nil, fmt.Errorf("pod %s has no IP because it is not scheduled yet: see `sheepctl describe pod`", name)
	case len(ips) == 0:
		return nil, fmt.Errorf("pod %s has no IP yet: see `sheepctl describe pod`", name)
	case t.node(t.pod.Spec.NodeName).Name == "":
		return nil, fmt.Errorf("pod %s is on node %s, which does not exist any more", name, t.pod.Spec.NodeName)
	}
	return ips, nil
}

func (t *tracer) addStep(at, format string, args ...any) {
	t.Steps = append(t.Steps, Step{at, fmt.Sprintf(format, args...)})
}

// end records one destination of the connection.
func (t *tracer) end(reached bool, format string, args ...any) error {
	t.Ends++
	if reached {
		t.Reached++
	}
	if reached && t.unverified {
		t.Unverified++
		format += "; not verified, see above"
	}
	t.unverified = false
	t.addStep("end", format, args...)
	return nil
}

// maxHops limits chains of Services: an endpoint may itself be a Service address.
const maxHops = 4

// dispatch is a node's first step with a connection, which may be for a Service.
func (t *tracer) dispatch(node *corev1.Node, from netip.Addr, to netip.AddrPort, inside bool, hops int) error {
	if hops > maxHops {
		return t.end(false, "%s: the endpoints of Services form a loop", to)
	}
	if to.Addr().IsLoopback() && !t.pod.Spec.HostNetwork {
		return t.end(true, "%s is the pod itself: it has its own loopback interface", to)
	}
	way := t.lookup(node, to, inside)
	if way == nil {
		return t.dispatchNonService(node, from, to, hops)
	}
	if way.Service == nil {
		t.addStep("service", "%s is a host port of node %s", to, node.Name)
	} else {
		t.addStep("service", "%s is the %s of Service %s/%s, port %s", to, way.Kind(), way.Service.Namespace, way.Service.Name.Name, portText(way.Port))
	}
	if from.IsValid() && way.Refuses(from) {
		return t.end(false, "refused by node %s: spec.loadBalancerSourceRanges of the Service has no CIDR that contains %s", node.Name, from)
	}
	if way.Left {
		hook := "input"
		if to.Addr() == t.services.Names().Server {
			hook = t.dnsHook()
		}
		if !t.firewall(node, hook, true, to) {
			return nil
		}
		return t.end(true, "a host process of node %s serves %s", node.Name, to)
	}
	for _, u := range way.Uses(t.Slices) {
		use := "used"
		if u.Unused != "" {
			use = "not used: " + u.Unused
		}
		t.addStep("endpoint", "%s%s: %s", u.Address, t.ownerText(u.Target.IP), use)
	}
	if len(way.Targets) == 0 {
		return t.end(false, "refused by node %s: the Service has no usable endpoint", node.Name)
	}
	for _, target := range way.Targets {
		if err := t.forward(node, from, netip.AddrPortFrom(target.IP, target.Port), true, hops); err != nil {
			return err
		}
	}
	return nil
}

// dispatchNonService handles an address and port that is no frontend of the node.
func (t *tracer) dispatchNonService(node *corev1.Node, from netip.Addr, to netip.AddrPort, hops int) error {
	for i := range t.Services {
		s := &t.Services[i]
		if slices.Contains(service.Reduce(s, false).ClusterIPs(), to.Addr()) {
			var ports []string
			for _, p := range service.Reduce(s, false).Ports {
				ports = append(ports, portText(&p))
			}
			return fmt.Errorf("Service %s/%s has no port %d/%s: it has %s", s.Namespace, s.Name, to.Port(), t.call.Protocol, strings.Join(ports, ", "))
		}
		if slices.Contains(s.Spec.ExternalIPs, to.Addr().String()) {
			t.addStep("service", "Service %s/%s has the external IP %s: only nodes that allow external IPs forward it, which is not traced here", s.Namespace, s.Name, to.Addr())
		}
	}
	if t.Range.Contains(to.Addr()) || t.Range6.Contains(to.Addr()) {
		return t.end(false, "refused by node %s: no Service has the address %s", node.Name, to.Addr())
	}
	return t.forward(node, from, to, false, hops)
}

// lookup returns where the node's Service rules send an address, or nil.
func (t *tracer) lookup(node *corev1.Node, to netip.AddrPort, inside bool) *service.Way {
	g := t.guides[node.Name]
	if g == nil {
		g = service.NewGuide(t.services, t.serviceNode(node))
		t.guides[node.Name] = g
	}
	return g.Way(service.FrontAt(to.Addr(), t.protocol, to.Port()), inside)
}

// serviceNode returns the input of the node's Service rules, as far as the API knows it.
func (t *tracer) serviceNode(node *corev1.Node) *service.Node {
	out := &service.Node{Name: node.Name, Zone: node.Labels[corev1.LabelTopologyZone], Loopback: true, Addresses: nodeIPs(node)}
	for ip, pod := range t.pods {
		if pod.Spec.NodeName != node.Name {
			continue
		}
		for _, h := range podspec.HostPorts(pod) {
			if h.Serves(ip) {
				out.HostPorts = append(out.HostPorts, h.To(ip))
			}
		}
	}
	return out
}

func portText(p *service.Port) string {
	text := fmt.Sprintf("%d/%s", p.Port, podspec.Protocols[p.Protocol])
	if p.Name != "" {
		text = p.Name + " " + text
	}
	return text
}

// ownerText names the pod or the node that has an address.
func (t *tracer) ownerText(ip netip.Addr) string {
	if pod := t.pods[ip]; pod != nil {
		return fmt.Sprintf(" (pod %s/%s on node %s)", pod.Namespace, pod.Name, pod.Spec.NodeName)
	}
	if node := t.nodes[ip]; node != nil {
		return fmt.Sprintf(" (node %s)", node.Name)
	}
	return ""
}
