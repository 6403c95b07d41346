package scheduler

import (
	"math"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
)

// defaultMaxPods is the limit of a node that does not report one.
const defaultMaxPods = 110

// node is one machine with what its pods already claim of it.
type node struct {
	index    int // among the state's nodes
	capacity []float64
	used     []float64 // as long as capacity
	size     sizes     // as it counts in the score
	ports    []hostPort
	pods     []*placedPod
	object   *corev1.Node
	loaded   bool // pods has all that the source knows
}

// placedPod is a pod with its node and what it claims there.
type placedPod struct {
	pod     *corev1.Pod
	node    *node
	amounts []amount
	// termCounts has an entry for each anti-affinity or preferred term of this pod. The pod counts in
	// each.
	termCounts []*podCounts
	// preempted is set if this pass has chosen the pod as a victim.
	preempted bool
	// departing: it is being deleted or moved, so it does not count for the spread.
	departing bool
}

func newNode(index int, object *corev1.Node, r *resources) *node {
	n := &node{index: index, object: object}
	n.capacity = make([]float64, len(r.names), len(r.names)+len(object.Status.Allocatable))
	n.capacity[podSlots] = defaultMaxPods
	for name, quantity := range object.Status.Allocatable {
		i := r.indexOf(name)
		for len(n.capacity) <= i {
			n.capacity = append(n.capacity, 0)
		}
		n.capacity[i] = resource.Units(name, quantity)
	}
	n.capacity[assumedCPU], n.capacity[assumedMemory] = math.Inf(1), math.Inf(1)
	copy(n.size[:], n.capacity)
	n.used = make([]float64, len(n.capacity))
	return n
}

// addPod accounts for a pod on a node.
func (s *State) addPod(pod *corev1.Pod, n *node) *placedPod {
	p := &placedPod{pod: pod, node: n, amounts: s.resources.amounts(pod), departing: pod.DeletionTimestamp != nil || resource.MoveOf(pod).InFlight()}
	p.termCounts = append(s.antiAffinityCountsOf(pod), s.preferenceCountsOf(pod)...)
	s.pods[pod.Namespace] = append(s.pods[pod.Namespace], p)
	n.pods = append(n.pods, p)
	if owner := controllerUID(pod); owner != "" && !p.departing {
		s.owned[owner] = append(s.owned[owner], n.index)
	}
	s.lowestPriority = min(s.lowestPriority, Priority(pod))
	s.count(p, 1)
	s.placed++
	return p
}

// use adds amounts to the node's usage, or subtracts them if delta is -1.
func (n *node) use(amounts []amount, delta int) {
	for _, a := range amounts {
		if a.resource < len(n.used) {
			n.used[a.resource] += float64(delta) * a.quantity
		}
	}
}

// count adds the pod to its node's usage and to all podCounts, or subtracts it if delta is -1.
func (s *State) count(p *placedPod, delta int) {
	n := p.node
	n.use(p.amounts, delta)
	if ports := hostPorts(p.pod); len(ports) > 0 {
		if delta > 0 {
			n.ports = append(n.ports, ports...)
		} else {
			n.ports = without(n.ports, ports)
		}
	}
	for _, c := range s.matching.byNamespace[p.pod.Namespace] {
		if c.selects(p.pod) {
			c.add(p, delta)
		}
	}
	for _, c := range p.termCounts {
		c.add(p, delta)
	}
}

// controllerUID returns the UID of the object that manages the pod, or "".
func controllerUID(pod *corev1.Pod) types.UID {
	for i := range pod.OwnerReferences {
		if ref := &pod.OwnerReferences[i]; ref.Controller != nil && *ref.Controller {
			return ref.UID
		}
	}
	return ""
}
