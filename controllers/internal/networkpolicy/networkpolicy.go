// Package networkpolicy resolves the selectors of NetworkPolicies into EndpointSlices, so that nodes
// need not watch the pods of other nodes. A new selector reads the pods that it selects; after that a
// pod costs only its own slice.
package networkpolicy

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/podrun"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// peersManager is the managed-by label of these slices.
	peersManager = "networkpolicy-controller.shepherd"
	// peersName is the beginning of their names.
	peersName = "policy-peers"
	// maxCrossNamespacePeers is how many selectors of other namespaces' pods one namespace may have.
	// Each of them is compared with all pods, and the addresses that it finds are kept by
	// every server and node.
	maxCrossNamespacePeers = 500
)

// peers is a selector of pods that occurs in policies of one namespace.
type peers struct {
	namespace  string
	hash       string
	pods       labels.Selector
	namespaces labels.Selector // nil: the policies' own namespace
	// ports are the named ports of these pods that egress rules allow.
	ports map[namedPort]bool
}

type namedPort struct {
	protocol corev1.Protocol
	name     string
}

// Controller returns the controller that resolves NetworkPolicy peers.
func Controller(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:    "network policy",
		Period:  c.ServicePeriod,
		Kinds:   []string{res.NetworkPolicies, res.EndpointSlices, res.Pods, res.Namespaces},
		Affects: affects,
		Sweeps:  []string{res.NetworkPolicies, res.EndpointSlices},
		Plan:    Plan,
	}
}

// Plan finds the pods that the selectors in policies mean, and writes their
// addresses into EndpointSlices in the policies' namespaces. So no node has to follow the
// pods of other nodes. There is a slice for each selector, even if it is empty: if an agent
// finds no slice, it does not know the peers yet. Named ports of egress rules are resolved
// for each pod, like those of services.
//
// Pods in their node's network are left out, because they have the node's address.
func Plan(w *plan.World) (*plan.Plan, error) {
	n := &pass{World: w, plan: &plan.Plan{}, done: map[fsm.Key]bool{}}
	n.peers, n.excess = plan.Memoize(n.findPeers), plan.Memoize(n.findExcess)
	for key := range w.Keys(n.plan, resPeers) {
		n.planSelector(key)
	}
	for policy := range plan.Each[*networkingv1.NetworkPolicy](w, n.plan, res.NetworkPolicies) {
		n.planPolicy(policy)
	}
	for key := range w.Keys(n.plan, res.EndpointSlices) {
		for _, slice := range peerSlices(n.World, slices.Values([]*fsm.Object{w.View.Get(key)})) {
			if selector := peersKey(slice.Namespace, slice.Labels[wire.LabelPolicyPeers]); n.peers(selector) == nil {
				n.plan.Add((&plan.Change{}).Delete(slice, w.Now))
			}
		}
	}
	n.planAddresses()
	return n.plan, w.Err
}

// pass is one pass over selectors of policies.
type pass struct {
	*plan.World
	plan   *plan.Plan
	done   map[fsm.Key]bool
	peers  func(selector fsm.Key) *peers
	excess func(namespace string) excess
}

func (n *pass) planPolicy(policy *networkingv1.NetworkPolicy) {
	index.EachPeer(policy, func(peer *index.Peer, _ []networkingv1.NetworkPolicyPort) {
		n.planSelector(peersKey(peer.Namespace, peer.Hash))
	})
	switch over := n.excess(policy.Namespace); {
	case over.first == policy.Name: // one event for all of them
		n.plan.Add(n.WarnBlocked(policy, plan.Event{Source: peersManager, Reason: "TooManySelectors", Message: fmt.Sprintf(
			"The NetworkPolicies of this namespace have more than %d distinct cross-namespace selectors: further ones match no pods", maxCrossNamespacePeers)}))
	case over.first != "" && over.first < policy.Name:
		n.plan.RequeueAfter(n.Config.ServicePeriod) // earlier policies may go
	}
}

// planSelector plans all slices of a selector.
func (n *pass) planSelector(selector fsm.Key) {
	if n.done[selector] {
		return
	}
	n.done[selector] = true
	set, current := n.peers(selector), peerSlices(n.World, n.Index().Find(peerSlicesOf(selector)))
	if set == nil {
		c := &plan.Change{}
		for _, slice := range current {
			c.Delete(slice, n.Now)
		}
		n.plan.Add(c)
		return
	}
	groups := newPeerGroups()
	add := func(namespace string, selector labels.Selector, runs bool) {
		for stored := range n.Index().Select(res.Pods, namespace, selector) { // one at a time: these may be all pods
			pod, ok := plan.Decode[*corev1.Pod](n.World, stored)
			if ok && podrun.Is(pod) == runs && set.pods.Matches(podrun.PolicyLabels(pod)) {
				for _, address := range peerAddresses(pod) {
					groups.add(set.portsOf(pod), address)
				}
			}
		}
	}
	for _, namespace := range n.namespacesOf(set) {
		add(namespace, set.pods, false)
		add(namespace, podrun.Selector, true) // the index does not know their policy labels
	}
	groups.keepOne()
	n.plan.Add(set.sliceSet().Reconcile(n.World, groups.byPorts, current, n.NamespaceActive(set.namespace))...)
}

func (n *pass) namespacesOf(set *peers) (names []string) {
	if set.namespaces == nil {
		return []string{set.namespace}
	}
	for ns := range n.View.List(res.Namespaces, "") {
		if n.covers(set, ns.Key.Name) {
			names = append(names, ns.Key.Name)
		}
	}
	return names
}

// covers reports whether the selector is about the pods of a namespace.
func (n *pass) covers(set *peers, namespace string) bool {
	if set.namespaces == nil {
		return namespace == set.namespace
	}
	ns := plan.Lookup[*corev1.Namespace](n.World, res.Namespaces, "", namespace)
	return ns != nil && set.namespaces.Matches(labels.Set(ns.Labels))
}

// findPeers returns nil for a selector that gets no slices.
func (n *pass) findPeers(selector fsm.Key) *peers {
	stored := slices.Collect(n.Index().Find(index.WithPeer(selector.Namespace, selector.Name, true)))
	for o := range n.Index().Find(index.WithPeer(selector.Namespace, selector.Name, false)) {
		stored = append(stored, o)
		break // without named ports, all policies say the same
	}
	var peer *index.Peer
	ports := map[namedPort]bool{}
	for _, policy := range plan.DecodeAll[*networkingv1.NetworkPolicy](n.World, slices.Values(stored)) {
		index.EachPeer(policy, func(p *index.Peer, named []networkingv1.NetworkPolicyPort) {
			if p.Hash != selector.Name {
				return
			}
			peer = p
			for _, port := range named {
				ports[namedPort{ptr.Deref(port.Protocol, corev1.ProtocolTCP), port.Port.StrVal}] = true
			}
		})
	}
	if peer == nil {
		return nil
	}
	overLimit := peer.NamespaceSelector != nil && n.excess(peer.Namespace).hashes[peer.Hash]
	if overLimit {
		return nil
	}
	set, err := newPeers(peer, ports)
	if err != nil {
		n.plan.AddProblem(fmt.Errorf("%s: %w", stored[0].Key, err))
	}
	return set
}

func newPeers(peer *index.Peer, ports map[namedPort]bool) (set *peers, err error) {
	set = &peers{namespace: peer.Namespace, hash: peer.Hash, pods: labels.Everything(), ports: ports}
	if peer.PodSelector != nil {
		if set.pods, err = metav1.LabelSelectorAsSelector(peer.PodSelector); err != nil {
			return nil, err
		}
	}
	if peer.NamespaceSelector != nil {
		if set.namespaces, err = metav1.LabelSelectorAsSelector(peer.NamespaceSelector); err != nil {
			return nil, err
		}
	}
	return set, nil
}

// excess is the selectors of a namespace beyond maxCrossNamespacePeers, and the first policy with one.
type excess struct {
	hashes map[string]bool
	first  string
}

func (n *pass) findExcess(namespace string) excess {
	if len(n.Index().WidePeers(namespace)) <= maxCrossNamespacePeers {
		return excess{}
	}
	over, within := excess{hashes: map[string]bool{}}, map[string]bool{}
	for _, policy := range plan.DecodeAll[*networkingv1.NetworkPolicy](n.World, n.View.List(res.NetworkPolicies, namespace)) {
		index.EachPeer(policy, func(peer *index.Peer, _ []networkingv1.NetworkPolicyPort) {
			switch {
			case peer.NamespaceSelector == nil || within[peer.Hash]:
			case len(within) < maxCrossNamespacePeers:
				within[peer.Hash] = true
			default:
				over.hashes[peer.Hash], over.first = true, cmp.Or(over.first, policy.Name)
			}
		})
	}
	return over
}

func peerSlicesOf(selector fsm.Key) index.Term {
	return index.Label(res.EndpointSlices, selector.Namespace, wire.LabelPolicyPeers, selector.Name)
}

// peerSlices returns those of the stored slices that this controller has written.
func peerSlices(w *plan.World, stored iter.Seq[*fsm.Object]) (ours []*discoveryv1.EndpointSlice) {
	for o := range stored {
		if o == nil || !strings.HasPrefix(o.Key.Name, peersName) {
			continue
		}
		if slice, ok := plan.Decode[*discoveryv1.EndpointSlice](w, o); ok && slice.Labels[discoveryv1.LabelManagedBy] == peersManager {
			ours = append(ours, slice)
		}
	}
	return ours
}

// peerGroups collects addresses. Pods with the same numbers for the named ports are in one group.
type peerGroups struct {
	byPorts endpointslice.Groups
	seen    map[[2]string]bool // ports and address
}

func newPeerGroups() peerGroups {
	return peerGroups{endpointslice.Groups{}, map[[2]string]bool{}}
}

func (g peerGroups) add(ports []discoveryv1.EndpointPort, address string) {
	signature := endpointslice.PortSignature(ports)
	if g.seen[[2]string{signature, address}] {
		return
	}
	g.seen[[2]string{signature, address}] = true
	group := g.byPorts.Of(endpointslice.TypeOf(address), ports)
	group.Endpoints = append(group.Endpoints, discoveryv1.Endpoint{Addresses: []string{address}})
}

// keepOne gives a selector without pods its empty slice.
func (g peerGroups) keepOne() {
	if len(g.byPorts) == 0 {
		g.byPorts.Of(discoveryv1.AddressTypeIPv4, nil)
	}
}

// peerAddresses are the pod's addresses for policies; none if they ignore the pod.
func peerAddresses(pod *corev1.Pod) []string {
	if pod.Spec.HostNetwork || podutil.Finished(pod) {
		return nil
	}
	return endpointslice.PodAddresses(pod)
}

// portsOf returns the numbers of those named ports that the pod has.
func (s *peers) portsOf(pod *corev1.Pod) (ports []discoveryv1.EndpointPort) {
	seen := map[namedPort]bool{}
	for _, containers := range [][]corev1.Container{pod.Spec.Containers, pod.Spec.InitContainers} {
		for i := range containers {
			for _, p := range containers[i].Ports {
				if named := (namedPort{cmp.Or(p.Protocol, corev1.ProtocolTCP), p.Name}); s.ports[named] && !seen[named] {
					seen[named] = true
					ports = append(ports, discoveryv1.EndpointPort{Name: new(p.Name), Protocol: new(named.protocol), Port: new(p.ContainerPort)})
				}
			}
		}
	}
	slices.SortFunc(ports, func(a, b discoveryv1.EndpointPort) int {
		return cmp.Or(cmp.Compare(*a.Name, *b.Name), cmp.Compare(*a.Protocol, *b.Protocol))
	})
	return ports
}

func (s *peers) sliceSet() *endpointslice.Set {
	return &endpointslice.Set{
		Namespace: s.namespace, Name: peersName, Seed: s.hash,
		Labels:        map[string]string{wire.LabelPolicyPeers: s.hash, discoveryv1.LabelManagedBy: peersManager},
		Preconditions: func(c *plan.Change) *plan.Change { return c },
		ID:            func(e *discoveryv1.Endpoint) string { return e.Addresses[0] },
	}
}
