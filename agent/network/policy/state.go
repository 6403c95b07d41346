// Package policy works out which connections NetworkPolicies let pass on one node.
//
// State is what the node needs to know of policies and of their peers. Plan is a
// pure function from it, and from the node's own pods, to contents of the packet
// filter, which package nft writes.
//
// The leader has resolved the selectors of peers into EndpointSlices, so no node
// follows the pods of others. An address that is in none of them is nobody's peer:
// what is not known yet is never let through. But it is not told so at once: a moment later
// it may be allowed. The node's own pods are peers before the leader says so: a new one may
// call its neighbour at once.
//
// A connection passes if the sender's policies let it go there and the receiver's let
// it come from there. That is asked of each packet of the caller, so that a policy ends
// connections that it forbids; answers pass. What a pod and its own node say to each other
// does not come here, so probes and names always work. The ingress proxy is the exception: see proxy.go.
package policy

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// Policy is what is needed of a NetworkPolicy.
type Policy struct {
	service.Name
	// Pods selects whom the policy is for.
	Pods labels.Selector
	// In and Out restrict who may call these pods and whom they may call; nil: they
	// do not.
	In, Out *Side
}

// Side is one direction of a policy. It lets pass what one of its rules does.
type Side struct{ Rules []Rule }

// Rule lets connections pass to one of its ports from or to one of its peers. None at
// all means any.
type Rule struct {
	Ports []Ports
	Peers []Peer
	// All names the slices of all pods, if there are no peers and a port has a name.
	All string
}

// Ports are one port or several in a row.
type Ports struct {
	Protocol    uint8 // of IP
	First, Last uint16
	// Name is that of a container's port, instead of numbers.
	Name string
}

// Peer is one or the other.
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

// Peers is what is needed of a slice with the addresses of peers.
type Peers struct {
	service.Name
	Selected   string
	Addresses  []service.IP
	Addresses6 []netip.Addr
	Ports      []service.Port // named ports that policies ask for
}

// Pod is one of the node's own. All but its UID and address is kept on disk, too.
type Pod struct {
	UID       string         `json:"-"`
	Namespace string         `json:"namespace"`
	Name      string         `json:"name,omitempty"` // records of earlier versions have none
	Labels    labels.Set     `json:"labels,omitempty"`
	IP        service.IP     `json:"-"`
	Ports     []service.Port `json:"ports,omitempty"` // those with a name
	IP6       netip.Addr     `json:"-"`
}

// Addr returns its address. A pod with two addresses is in two plans, one for each family.
func (p *Pod) Addr() netip.Addr { return service.Join(p.IP, p.IP6) }

// State is all policies and peers. It is for one caller at a time.
type State struct {
	policies map[service.Name]*Policy
	slices   map[service.Name]*Peers
	proxy    [2]netip.Addr // of this node's ingress proxy, by family; invalid if it has none
}

// NewState returns an empty one.
func NewState() *State {
	return &State{policies: map[service.Name]*Policy{}, slices: map[service.Name]*Peers{}}
}

// SetPolicy takes a policy, or forgets it: p is nil.
func (st *State) SetPolicy(name service.Name, p *Policy) {
	if p == nil {
		delete(st.policies, name)
	} else {
		st.policies[name] = p
	}
}

// SetPeers takes a slice, or forgets it: p is nil. It reports whether that changes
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

// Selects says whether a policy is for a pod with these labels.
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
