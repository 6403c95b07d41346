package service

import (
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"
)

// Hints name the nodes and the zones that prefer an endpoint.
type Hints struct{ Nodes, Zones []string }

func reduceHints(h *discoveryv1.EndpointHints) *Hints {
	if h == nil {
		return nil
	}
	out := &Hints{}
	for _, node := range h.ForNodes {
		out.Nodes = append(out.Nodes, intern(node.Name))
	}
	for _, zone := range h.ForZones {
		out.Zones = append(out.Zones, intern(zone.Name))
	}
	return out
}

// preference collects the ready and reachable targets of a port that are hinted for this node, or for its zone.
// As in kube-proxy, a kind of hint counts only if every such endpoint has one: the others would get no connections.
type preference struct {
	forNode, forZone     []Target
	lacksNode, lacksZone bool // an endpoint has no such hint
}

func (p *preference) add(node *Node, t Target, h *Hints) {
	if h == nil {
		p.lacksNode, p.lacksZone = true, true
		return
	}
	p.lacksNode = p.lacksNode || len(h.Nodes) == 0
	p.lacksZone = p.lacksZone || len(h.Zones) == 0
	if slices.Contains(h.Nodes, node.Name) {
		p.forNode = append(p.forNode, t)
	}
	if slices.Contains(h.Zones, node.Zone) {
		p.forZone = append(p.forZone, t)
	}
}

// nearest returns the targets that the node prefers, or nil if it has no preference.
func (p *preference) nearest() []Target {
	if !p.lacksNode && len(p.forNode) > 0 {
		return p.forNode
	}
	if !p.lacksZone {
		return p.forZone
	}
	return nil
}
