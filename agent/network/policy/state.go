// Package policy compiles NetworkPolicies to the nftables rules of one node.
//
// State holds the policies and their peers. Make is a pure function from it and the node's own pods to a
// Plan, which package nft writes. The leader resolves peer selectors into EndpointSlices, so no node
// watches the pods of other nodes. The node's own pods count as peers before the leader lists them, so a
// new pod can reach its neighbours at once.
//
// Invariant: a new connection passes only if both the sender's egress rules and the receiver's ingress
// rules allow it. Missing information fails closed: an address that the node does not know matches no
// selector. Its rejection is delayed, because it may be allowed a moment later (see addWait). Each packet
// of the client is checked, so a policy also stops established connections. Replies pass.
//
// Traffic between a pod and its own node is not filtered, so probes and cluster DNS always work. The
// exceptions are the ingress proxy and the DNS names outside the cluster: see proxy.go and dns.go.
package policy

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// Policy is the compact form of a NetworkPolicy.
type Policy struct {
	service.Name
	// Pods is spec.podSelector.
	Pods labels.Selector
	// In and Out are the ingress and egress rules. Nil means that the pods are not isolated in that
	// direction.
	In, Out *Side
}

// Side is the ingress or egress part of a policy. It allows what any of its rules allows.
type Side struct{ Rules []Rule }

// Rule allows connections that match one of its ports and one of its peers. An empty list matches all.
type Rule struct {
	Ports []Ports
	Peers []Peer
	// All names the slices of all pods, if there are no peers and a port has a name.
	All string
}

// Ports is a port range or a named port.
type Ports struct {
	Protocol    uint8 // of IP
	First, Last uint16
	// Name is that of a container's port, instead of numbers.
	Name string
}

// Peer is either a pod selector or a set of ipBlocks.
type Peer struct {
	// Selected names the slices that hold the addresses.
	Selected string
	// Own selects from the node's own pods, too, in the policy's namespace: they are known
	// before they run. It is nil if the peer may be of other namespaces.
	Own   labels.Selector
	Block []service.Span // of both families
	// Proxy says that the selectors also select the ingress proxy.
	Proxy bool
}

// Peers is the compact form of a slice with the addresses of peers.
type Peers struct {
	service.Name
	Selected  string
	Addresses []netip.Addr
	Ports     []service.Port // named ports that policies ask for
}

// Pod is one of the node's own. All but its UID and address is kept on disk, too.
// A pod with two addresses is in two plans, one for each family.
type Pod struct {
	UID       string         `json:"-"`
	Namespace string         `json:"namespace"`
	Name      string         `json:"name,omitempty"` // records of earlier versions have none
	Labels    labels.Set     `json:"labels,omitempty"`
	IP        netip.Addr     `json:"-"`
	Ports     []service.Port `json:"ports,omitempty"` // those with a name
}

// State is all policies and peers. It is not safe for concurrent use.
type State struct {
	policies map[service.Name]*Policy
	slices   map[service.Name]*Peers
	proxy    [2]netip.Addr // of this node's ingress proxy, by family; invalid if it has none
	// nodeIPs has the node IP behind each address from which a node sends into the tunnel.
	nodeIPs map[netip.Addr]netip.Addr
}

// SetTunnelSources takes the node IP behind each address from which a node sends into the tunnel. An ipBlock that
// admits the one admits the other too. It reports whether that is a change.
func (st *State) SetTunnelSources(nodeIPs map[netip.Addr]netip.Addr) (changed bool) {
	changed = !maps.Equal(st.nodeIPs, nodeIPs)
	st.nodeIPs = nodeIPs
	return changed
}

// tunnelSourcesIn returns those whose node IP is in a block.
func (st *State) tunnelSourcesIn(block []service.Span) (sources []service.Span) {
	for source, nodeIP := range st.nodeIPs {
		if slices.ContainsFunc(block, func(s service.Span) bool { return s.Contains(nodeIP) }) {
			sources = append(sources, service.Span{First: source, Last: source})
		}
	}
	return sources
}

// NewState returns an empty one.
func NewState() *State {
	return &State{policies: map[service.Name]*Policy{}, slices: map[service.Name]*Peers{}}
}

// SetPolicy stores a policy, or deletes it if p is nil.
func (st *State) SetPolicy(name service.Name, p *Policy) {
	if p == nil {
		delete(st.policies, name)
	} else {
		st.policies[name] = p
	}
}

// SetPeers stores a slice, or deletes it if p is nil. It reports whether that changes
// anything.
func (st *State) SetPeers(name service.Name, p *Peers) bool {
	if p == nil {
		_, known := st.slices[name]
		delete(st.slices, name)
		return known
	}
	st.slices[name] = p
	return true
}

// TakePolicies replaces all policies by those of another State.
func (st *State) TakePolicies(from *State) { st.policies = from.policies }

// TakePeers replaces all peers by those of another State.
func (st *State) TakePeers(from *State) { st.slices = from.slices }

// Empty says that there are no policies.
func (st *State) Empty() bool { return len(st.policies) == 0 }

// Selects reports whether any policy selects a pod with these labels.
func (st *State) Selects(namespace string, of labels.Set) bool {
	for _, p := range st.policies {
		if p.Namespace == namespace && p.Pods.Matches(of) {
			return true
		}
	}
	return false
}

// inOrder lists the policies by name: equal states make equal plans.
func (st *State) inOrder() []*Policy {
	list := make([]*Policy, 0, len(st.policies))
	for _, p := range st.policies {
		list = append(list, p)
	}
	slices.SortFunc(list, func(a, b *Policy) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name.Name, b.Name.Name))
	})
	return list
}
