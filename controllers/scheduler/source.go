package scheduler

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
)

// Source looks up what the placement of one pod depends on, so that a pass need not read the
// whole cluster. A function may leave out pods that one of them has returned before. Selected
// may return more pods of the namespace than match.
type Source struct {
	// Requested calls do with the sum of each resource that the pods on a node request, and with the
	// sums of their resource.AssumedUse.
	Requested func(node string, do func(corev1.ResourceName, float64))
	// LowestPriority is that of all pods with a node.
	LowestPriority int32

	OnNode   func(node string) []*corev1.Pod
	Selected func(namespace string, selector labels.Selector) []*corev1.Pod
	// Related returns the pods with the same controller, those with one of these host ports, and
	// those whose pod affinity may select this one.
	Related func(pod *corev1.Pod, hostPorts []int32) []*corev1.Pod

	Namespaces func() map[string]labels.Set
	Budgets    func() []Budget

	// ServiceLabels returns the pod's labels by which Services select it. It may be nil.
	ServiceLabels func(pod *corev1.Pod) map[string]string
	// ExpectedSiblings returns a node for each pod of the same owner that is on none now, but must return to that one.
	// It may be nil.
	ExpectedSiblings func(pod *corev1.Pod) []string
	// DataNode returns the only node that may take the pod, because it has the data of a hostPath, or "". It may be nil.
	DataNode func(pod *corev1.Pod) string
	// CountVolumes tells the volume filter that preemption tries a node without a pod (-1), or with it again (1).
	// It may be nil.
	CountVolumes func(pod *corev1.Pod, node *corev1.Node, delta int)
}

// NewFromSource builds a state that decides like New's, but reads pods only as it needs them.
func NewFromSource(nodes []*corev1.Node, volumes func(*corev1.Pod, *corev1.Node) string, source *Source) *State {
	s := New(Cluster{Nodes: nodes, Volumes: volumes})
	s.source, s.lowestPriority, s.loaded = source, source.LowestPriority, map[types.UID]bool{}
	var n *node
	set := func(name corev1.ResourceName, sum float64) {
		if i := s.resources.indexOf(name); i < len(n.used) {
			n.used[i] = sum
		}
	}
	for _, n = range s.nodes {
		source.Requested(n.object.Name, set)
	}
	return s
}

// load adds pods of the source. Their requests are in the nodes' sums already.
func (s *State) load(pods []*corev1.Pod) {
	for _, pod := range pods {
		if n := s.nodeOf(pod); n != nil && !s.loaded[pod.UID] {
			s.loaded[pod.UID] = true
			n.use(s.addPod(pod, n).amounts, -1)
		}
	}
}

func (s *State) loadRelated(r *request) {
	if s.source == nil {
		return
	}
	var ports []int32
	for _, p := range r.ports {
		ports = append(ports, p.port)
	}
	s.load(s.source.Related(r.pod, ports))
}

// loadVictims loads what a preemption on the node depends on.
func (s *State) loadVictims(n *node) {
	if s.source == nil || n.loaded {
		return
	}
	if s.budgets == nil {
		s.budgets = append([]Budget{}, s.source.Budgets()...)
	}
	n.loaded = true
	s.load(s.source.OnNode(n.object.Name))
}

func (s *State) namespaceLabels() map[string]labels.Set {
	if s.namespaces == nil && s.source != nil {
		s.namespaces = s.source.Namespaces()
	}
	return s.namespaces
}
