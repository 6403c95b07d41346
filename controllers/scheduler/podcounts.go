package scheduler

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// topology divides the nodes into domains by the value of one label.
type topology struct {
	domainOf []int // the domain of each node, or -1 without the label
	domains  int
}

func (s *State) topology(key string) *topology {
	if t := s.topologies[key]; t != nil {
		return t
	}
	t := &topology{domainOf: make([]int, len(s.nodes))}
	numbers := map[string]int{}
	for i, n := range s.nodes {
		value, ok := n.object.Labels[key]
		if !ok {
			t.domainOf[i] = -1
			continue
		}
		number, known := numbers[value]
		if !known {
			number = t.domains
			numbers[value] = number
			t.domains++
		}
		t.domainOf[i] = number
	}
	s.topologies[key] = t
	return t
}

// podSelector selects pods by namespace and labels.
type podSelector struct {
	namespaces []string // sorted
	selector   labels.Selector
}

// noPods has no namespace. Its label selector alone would not do: that prints like the one for all pods.
var noPods = podSelector{selector: labels.Nothing()}

// intersect returns a selector of the pods that both select.
func (c *podSelector) intersect(other podSelector) podSelector {
	isMissing := func(namespace string) bool {
		_, found := slices.BinarySearch(other.namespaces, namespace)
		return !found
	}
	requirements, _ := other.selector.Requirements()
	return podSelector{slices.DeleteFunc(slices.Clone(c.namespaces), isMissing), c.selector.Add(requirements...)}
}

func (c *podSelector) selects(pod *corev1.Pod) bool {
	_, in := slices.BinarySearch(c.namespaces, pod.Namespace)
	return in && c.selector.Matches(labels.Set(pod.Labels))
}

// podCounts counts pods in each domain of a topology. It is kept up to date as pods are
// placed, so that no placement has to look at all pods.
type podCounts struct {
	podSelector
	topology *topology
	counts   []int // by domain
	total    int
	// nodes and domains mark what is eligible for a spread constraint. If they are set, only pods on
	// eligible nodes count, and departing pods do not.
	nodes, domains []bool
	// weight is that of the preferred term that the counted pods share, if any.
	weight int64
}

// restrictTo counts only pods on eligible nodes.
func (c *podCounts) restrictTo(eligible func(node int) bool) {
	c.nodes, c.domains = make([]bool, len(c.topology.domainOf)), make([]bool, c.topology.domains)
	for i, domain := range c.topology.domainOf {
		if domain >= 0 && eligible(i) {
			c.nodes[i], c.domains[domain] = true, true
		}
	}
}

func (c *podCounts) add(p *placedPod, delta int) {
	domain := c.topology.domainOf[p.node.index]
	if domain < 0 || c.nodes != nil && (p.departing || !c.nodes[p.node.index]) {
		return
	}
	c.counts[domain] += delta
	c.total += delta
}

// at returns the count of the node's domain. ok is false if the node is in no domain.
func (c *podCounts) at(n *node) (count int, ok bool) {
	domain := c.topology.domainOf[n.index]
	if domain < 0 {
		return 0, false
	}
	return c.counts[domain], true
}

// podCountsIndex indexes podCounts by what they count, and by the namespaces that they select.
type podCountsIndex struct {
	byKey       map[string]*podCounts
	byNamespace map[string][]*podCounts
}

func newPodCountsIndex() podCountsIndex {
	return podCountsIndex{byKey: map[string]*podCounts{}, byNamespace: map[string][]*podCounts{}}
}

// getOrCreate returns the counts for a selector and a topology, and whether they are new. variant
// distinguishes counts that differ in anything else.
func (index *podCountsIndex) getOrCreate(pods podSelector, t *topology, topologyKey, variant string) (c *podCounts, isNew bool) {
	key := strings.Join([]string{topologyKey, pods.selector.String(), strings.Join(pods.namespaces, ","), variant}, "\x00")
	if c := index.byKey[key]; c != nil {
		return c, false
	}
	c = &podCounts{podSelector: pods, topology: t, counts: make([]int, t.domains)}
	index.byKey[key] = c
	for _, namespace := range pods.namespaces {
		index.byNamespace[namespace] = append(index.byNamespace[namespace], c)
	}
	return c, true
}

// countExisting counts the pods that are placed already.
func (s *State) countExisting(c *podCounts) {
	for _, namespace := range c.namespaces {
		for _, p := range s.pods[namespace] {
			if c.selects(p.pod) {
				c.add(p, 1)
			}
		}
		if s.source != nil {
			s.load(s.source.Selected(namespace, c.selector)) // addPod counts them
		}
	}
}
