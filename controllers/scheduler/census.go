package scheduler

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// topology divides the nodes into domains by the value of one label.
type topology struct {
	of      []int // the domain of each node, or -1 without the label
	domains int
}

func (s *State) topology(key string) *topology {
	if t := s.topologies[key]; t != nil {
		return t
	}
	t := &topology{of: make([]int, len(s.nodes))}
	numbers := map[string]int{}
	for i, n := range s.nodes {
		value, ok := n.object.Labels[key]
		if !ok {
			t.of[i] = -1
			continue
		}
		number, known := numbers[value]
		if !known {
			number = t.domains
			numbers[value] = number
			t.domains++
		}
		t.of[i] = number
	}
	s.topologies[key] = t
	return t
}

// crowd is a set of pods: those that the selector selects, in some namespaces.
type crowd struct {
	namespaces []string // sorted
	selector   labels.Selector
}

func (c *crowd) selects(pod *corev1.Pod) bool {
	_, in := slices.BinarySearch(c.namespaces, pod.Namespace)
	return in && c.selector.Matches(labels.Set(pod.Labels))
}

// census counts pods in each domain of a topology. It is kept up to date as pods are
// placed, so that no placement has to look at all pods.
type census struct {
	crowd
	topology *topology
	counts   []int // by domain
	total    int
	// nodes, if set, are those on which pods count; then departing pods do
	// not. domains are those with such a node.
	nodes, domains []bool
	// weight is that of the wish that the counted pods have in common, if any.
	weight int64
}

// only limits the census to some nodes.
func (c *census) only(eligible func(node int) bool) {
	c.nodes, c.domains = make([]bool, len(c.topology.of)), make([]bool, c.topology.domains)
	for i, domain := range c.topology.of {
		if domain >= 0 && eligible(i) {
			c.nodes[i], c.domains[domain] = true, true
		}
	}
}

func (c *census) add(p *placed, by int) {
	domain := c.topology.of[p.node.index]
	if domain < 0 || c.nodes != nil && (p.departing || !c.nodes[p.node.index]) {
		return
	}
	c.counts[domain] += by
	c.total += by
}

// at returns how many pods the census counts around the node. ok is false if the node is
// in no domain.
func (c *census) at(n *node) (count int, ok bool) {
	domain := c.topology.of[n.index]
	if domain < 0 {
		return 0, false
	}
	return c.counts[domain], true
}

// censuses finds censuses by what they count, and by the namespaces of the pods that
// their selectors may select.
type censuses struct {
	byKey map[string]*census
	in    map[string][]*census
}

func newCensuses() censuses {
	return censuses{byKey: map[string]*census{}, in: map[string][]*census{}}
}

// find returns the census of a crowd, and whether it is new. more tells censuses apart
// that differ in something else.
func (all *censuses) find(who crowd, t *topology, topologyKey, more string) (c *census, isNew bool) {
	key := strings.Join([]string{topologyKey, who.selector.String(), strings.Join(who.namespaces, ","), more}, "\x00")
	if c := all.byKey[key]; c != nil {
		return c, false
	}
	c = &census{crowd: who, topology: t, counts: make([]int, t.domains)}
	all.byKey[key] = c
	for _, namespace := range who.namespaces {
		all.in[namespace] = append(all.in[namespace], c)
	}
	return c, true
}

// take counts the pods that are placed already.
func (s *State) take(c *census) {
	for _, namespace := range c.namespaces {
		for _, p := range s.pods[namespace] {
			if c.selects(p.pod) {
				c.add(p, 1)
			}
		}
		if s.source != nil {
			s.load(s.source.Selected(namespace, c.selector)) // booking counts them
		}
	}
}
