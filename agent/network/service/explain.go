package service

import (
	"cmp"
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// Way describes how a node routes connections to one frontend.
type Way struct {
	// Service has the frontend, at Port. It is nil for the host port of a pod.
	Service *Service
	Port    *Port
	Targets []Target // each once
	// Left is set for a passthrough frontend, which a process of the node serves.
	Left bool

	front  Front
	node   *Node
	plan   *Plan
	inside bool
}

// Guide explains one node's Service routing, for diagnostics.
type Guide struct {
	node  *Node
	plans [2]*Plan // by family
	// Owners maps each frontend to its Service port.
	Owners map[Front]Owner
}

// NewGuide computes the node's plans for both families.
func NewGuide(state *State, node *Node) *Guide {
	g := &Guide{node: node, Owners: map[Front]Owner{}}
	for _, f := range nft.Families {
		p := newPlanner(state, node, f)
		p.owners = g.Owners
		g.plans[f] = p.plan()
	}
	return g
}

// Way returns the routing of connections to f, or nil if f is not a frontend. inside selects the routing
// for the node itself and its pods.
func (g *Guide) Way(f Front, inside bool) *Way {
	plan := g.plans[nft.FamilyOf(f.IP)]
	w := &Way{Service: g.Owners[f].Service, Port: g.Owners[f].Port, front: f, node: g.node, plan: plan, inside: inside}
	fronts := plan.Inside
	at, ours := find(fronts, f)
	if ours = ours && inside; !ours { // there is no separate list for local clients
		fronts = plan.Fronts
		known := false
		if at, known = find(fronts, f); !known {
			return nil
		}
	}
	w.Left = fronts[at].Data == nft.Chained(chainPassthrough)
	for _, e := range plan.endpoints(f) {
		if (binary.NativeEndian.Uint32(plan.afterFront(&e)) >= insideSlots) == ours {
			w.Targets = append(w.Targets, plan.targetOf(&e))
		}
	}
	slices.SortFunc(w.Targets, Target.Compare)
	w.Targets = slices.Compact(w.Targets)
	return w
}

// Kind says what the frontend is to its Service.
func (w *Way) Kind() string {
	switch {
	case w.Service == nil:
		return "host port"
	case w.front.IP == w.Service.clusterIP(w.plan.Family):
		return "cluster IP"
	case w.front == w.plan.APIAtVIP || slices.Contains(w.Service.balancers(w.plan.Family), w.front.IP):
		return "load balancer IP"
	case slices.Contains(w.Service.Borrowed, w.front):
		return "load balancer IP"
	case slices.Contains(w.Service.external(w.plan.Family), w.front.IP):
		return "external IP"
	}
	return "node port"
}

// local says that a traffic policy keeps to endpoints of the node.
func (w *Way) local() bool {
	if w.front.IP == w.Service.clusterIP(w.plan.Family) {
		return w.Service.InternalLocal
	}
	return w.Service.ExternalLocal && !w.inside
}

// Refuses reports whether the client is outside the frontend's loadBalancerSourceRanges.
func (w *Way) Refuses(client netip.Addr) bool {
	p := w.plan
	return slices.ContainsFunc(p.Strangers, func(e nft.Element) bool {
		refused := Span{p.Family.Decode(p.afterFront(&e)), p.Family.Decode(e.Data[:])}
		return p.frontOf(&e) == w.front && refused.Contains(client)
	})
}

// Use says of an endpoint whether connections go to it.
type Use struct {
	Address string // with the port
	Target  Target
	Node    string
	Unused  string // why; "" if it is used
}

// Uses describes every endpoint in the Service's slices, including those that the plan omits.
func (w *Way) Uses(all []discoveryv1.EndpointSlice) []Use {
	var out []Use
	for i := range all {
		s := &all[i]
		if w.Service == nil || s.Namespace != w.Service.Namespace || s.Labels[discoveryv1.LabelServiceName] != w.Service.Name.Name {
			continue
		}
		if f, ok := FamilyOfSlice(s); ok && f != w.plan.Family {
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
		return cmp.Or(strings.Compare(a.Unused, b.Unused), a.Target.Compare(b.Target))
	})
	return slices.Compact(out)
}

func (w *Way) use(o *discoveryv1.Endpoint, port uint16) Use {
	e, reason := reduceEndpoint(w.plan.Family, o)
	u := Use{Address: net.JoinHostPort(strings.Join(o.Addresses, ","), strconv.Itoa(int(port))), Target: TargetAt(e.IP, port), Node: e.Node, Unused: reason}
	switch {
	case reason != "" || slices.Contains(w.Targets, u.Target):
	case w.local() && e.Node != w.node.Name:
		u.Unused = "the traffic policy Local allows only endpoints on node " + w.node.Name
	case e.Leaving:
		u.Unused = "it is terminating, and others are ready"
	case e.Hints != nil && !w.node.Lost[e.Node] && !w.node.Dead[u.Target]:
		u.Unused = "the Service's trafficDistribution prefers endpoints that are nearer to node " + w.node.Name
	default:
		u.Unused = "it appears unreachable, and others are reachable"
	}
	return u
}
