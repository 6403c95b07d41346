package podcontrol

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// Spread counts the pods of one workload on each node and in each zone.
//
// It measures what the scheduler's default spreading does. A move for which Improves is true lowers
// the sum of the squares of all counts, so no sequence of such moves is endless.
type Spread struct {
	zoneOf       func(node string) string
	nodes, zones map[string]int
}

// NewSpread counts the pods that have a node.
func NewSpread(w *plan.World, pods []*corev1.Pod) *Spread {
	s := &Spread{nodes: map[string]int{}, zones: map[string]int{}, zoneOf: plan.Memoize(func(name string) string {
		if node := plan.Lookup[*corev1.Node](w, res.Nodes, "", name); node != nil {
			return node.Labels[corev1.LabelTopologyZone]
		}
		return ""
	})}
	for _, pod := range pods {
		if pod.Spec.NodeName != "" {
			s.Add(pod.Spec.NodeName, 1)
		}
	}
	return s
}

// Add counts n more pods on a node.
func (s *Spread) Add(node string, n int) {
	s.nodes[node] += n
	if zone := s.zoneOf(node); zone != "" {
		s.zones[zone] += n
	}
}

// Crowding is the number of pods on a node plus that in its zone.
func (s *Spread) Crowding(node string) int { return s.nodes[node] + s.zones[s.zoneOf(node)] }

// Improves reports whether one of the counted pods would have fewer others near it on another node.
func (s *Spread) Improves(from, to string) bool {
	s.Add(from, -1)
	defer s.Add(from, 1)
	return s.Crowding(to) < s.Crowding(from)
}
