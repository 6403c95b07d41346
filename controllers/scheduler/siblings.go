package scheduler

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// maxZones is how many zones there may be. If there are more, a zone says little more than a
// node does.
const maxZones = 32

// siblings counts the pods of one owner on each node and in each zone. They are better apart:
// a machine or a zone that fails should not take all of them.
type siblings struct {
	nodes  []int
	zones  []int
	zoneOf []int // by node; zone 0 is for nodes without one, and has no siblings
}

func (s *State) newSiblings() siblings {
	out := siblings{nodes: make([]int, len(s.nodes)), zoneOf: make([]int, len(s.nodes)), zones: make([]int, 1)}
	zones := s.topology(corev1.LabelTopologyZone)
	if zones.domains > maxZones {
		return out
	}
	for node, domain := range zones.domainOf {
		out.zoneOf[node] = domain + 1
	}
	out.zones = make([]int, zones.domains+1)
	return out
}

// siblingNodes returns the node of each other pod of the same owner, including those that are expected back.
func (s *State) siblingNodes(pod *corev1.Pod) []int {
	nodes := slices.Clip(s.owned[controllerUID(pod)])
	if s.source == nil || s.source.ExpectedSiblings == nil {
		return nodes
	}
	for _, name := range s.source.ExpectedSiblings(pod) {
		if n := s.byName[name]; n != nil {
			nodes = append(nodes, n.index)
		}
	}
	return nodes
}

// count adds a pod on each of these nodes, or subtracts it if delta is -1. So a node needs no map of
// owners.
func (s *siblings) count(nodes []int, delta int) {
	for _, node := range nodes {
		s.nodes[node] += delta
		if zone := s.zoneOf[node]; zone > 0 {
			s.zones[zone] += delta
		}
	}
}

// near is the number of siblings on the node plus that in its zone. So a zone with few nodes gets fewer
// pods than a large one, but more per node.
func (s *siblings) near(n *node) int { return s.nodes[n.index] + s.zones[s.zoneOf[n.index]] }
