package service

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// Way is where a node's plan leads connections to one front.
type Way struct {
	// Service has the front, at Port. It is nil for the host port of a pod.
	Service *Service
	Port    *Port
	Targets []Target // each once
	// Left says that a process of the node itself answers there.
	Left bool

	front  Front
	node   *Node
	plan   *Plan
	inside bool
}

// Guide knows where one node leads connections, and why.
type Guide struct {
	node *Node
	plan *Plan
	// Owners says whose each front is.
	Owners map[Front]Owner
}

// NewGuide makes the node's plan, to read answers off it.
func NewGuide(state *State, node *Node) *Guide {
	p := newPlanner(state, node)
	p.owners = map[Front]Owner{}
	return &Guide{node: node, plan: p.plan(), Owners: p.owners}
}

// Way says where connections to f go. inside says that they come from the node itself or
// its own pods. It returns nil for what is no front: nobody translates that.
func (g *Guide) Way(f Front, inside bool) *Way {
	w := &Way{Service: g.Owners[f].Service, Port: g.Owners[f].Port, front: f, node: g.node, plan: g.plan, inside: inside}
	fronts := g.plan.Inside
	at, ours := find(fronts, f)
	if ours = ours && inside; !ours { // it has no endpoints of their own
		fronts = g.plan.Fronts
		known := false
		if at, known = find(fronts, f); !known {
			return nil
		}
	}
	w.Left = fronts[at].Data == nft.Chained(chainLeave)
	for i := range g.plan.Endpoints {
		e := &g.plan.Endpoints[i]
		if frontOf(e) == f && (binary.NativeEndian.Uint32(e.Key[frontBytes:]) >= insideSlots) == ours {
			w.Targets = append(w.Targets, Target{IP(e.Data[:4]), uint16(e.Data[4])<<8 | uint16(e.Data[5])})
		}
	}
	slices.SortFunc(w.Targets, Target.compare)
	w.Targets = slices.Compact(w.Targets)
	return w
}

func find(list []nft.Element, f Front) (int, bool) {
	return slices.BinarySearchFunc(list, f.key(), func(e nft.Element, k [16]byte) int { return bytes.Compare(e.Key[:], k[:]) })
}

// Kind says what the front is to its Service.
func (w *Way) Kind() string {
	switch {
	case w.Service == nil:
		return "host port"
	case w.front.IP == w.Service.ClusterIP:
		return "cluster IP"
	case slices.Contains(w.Service.Balancers, w.front.IP):
		return "load balancer IP"
	case slices.Contains(w.Service.External, w.front.IP):
		return "external IP"
	}
	return "node port"
}

// local says that a traffic policy keeps to endpoints of the node.
func (w *Way) local() bool {
	if w.front.IP == w.Service.ClusterIP {
		return w.Service.InternalLocal
	}
	return w.Service.ExternalLocal && !w.inside
}

// Refuses says whether the front does not take this caller.
func (w *Way) Refuses(caller IP) bool {
	return slices.ContainsFunc(w.plan.Strangers, func(e nft.Element) bool {
		return frontOf(&e) == w.front && bytes.Compare(e.Key[frontBytes:], caller[:]) <= 0 && bytes.Compare(caller[:], e.Data[:4]) <= 0
	})
}

// Use says of an endpoint whether connections go to it.
type Use struct {
	Address string // with the port
	Target  Target
	Node    string
	Unused  string // why; "" if it is used
}

// Uses tells of every endpoint in the Service's slices, also of those that the plan has
// left out.
func (w *Way) Uses(all []discoveryv1.EndpointSlice) []Use {
	var out []Use
	for i := range all {
		s := &all[i]
		if w.Service == nil || s.Namespace != w.Service.Namespace || s.Labels[discoveryv1.LabelServiceName] != w.Service.Name.Name {
			continue
		}
		ports := slices.Clone(s.Ports)
		ports = slices.DeleteFunc(ports, func(p discoveryv1.EndpointPort) bool {
			protocol, known := ProtocolOf(p.Protocol)
			return !known || protocol != w.Port.Protocol || p.Port == nil || p.Name != nil && *p.Name != w.Port.Name || p.Name == nil && w.Port.Name != ""
		})
		for _, p := range ports {
			for j := range s.Endpoints {
				out = append(out, w.use(&s.Endpoints[j], uint16(*p.Port)))
			}
		}
	}
	slices.SortFunc(out, func(a, b Use) int {
		return cmp.Or(strings.Compare(a.Unused, b.Unused), a.Target.compare(b.Target))
	})
	return slices.Compact(out)
}

func (w *Way) use(o *discoveryv1.Endpoint, port uint16) Use {
	e, unfit := reduceEndpoint(o)
	u := Use{Address: fmt.Sprintf("%s:%d", strings.Join(o.Addresses, ","), port), Target: Target{e.IP, port}, Node: e.Node, Unused: unfit}
	switch {
	case unfit != "" || slices.Contains(w.Targets, u.Target):
	case w.local() && e.Node != w.node.Name:
		u.Unused = "the traffic policy Local allows only endpoints on node " + w.node.Name
	case e.Leaving:
		u.Unused = "it is terminating, and others are ready"
	default:
		u.Unused = "it appears unreachable, and others are reachable"
	}
	return u
}
