package scheduler

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// maxCandidates is how many nodes are compared before the best one of them is taken, if
// that one violates no disruption budget.
const maxCandidates = 100

// Budget says how many pods of a PodDisruptionBudget may still be disrupted.
type Budget struct {
	Namespace string
	Selector  labels.Selector
	Allowed   int32
}

func (b *Budget) covers(pod *corev1.Pod) bool {
	return b.Namespace == pod.Namespace && b.Selector.Matches(labels.Set(pod.Labels))
}

// Priority returns the priority of a pod: 0 if it has none.
func Priority(pod *corev1.Pod) int32 {
	if pod.Spec.Priority == nil {
		return 0
	}
	return *pod.Spec.Priority
}

// Room is the result of preemption: the nominated node and its victims.
type Room struct {
	Node *corev1.Node
	// Victims are the pods to evict. It is empty if the pods that are already terminating free enough.
	Victims []*corev1.Pod
}

// candidate is a node with the victims that preemption would have there.
type candidate struct {
	node       *node
	victims    []*placedPod
	violations int   // victims whose budget allows no more
	highest    int32 // priority of a victim
}

// better reports whether c does less harm than o.
func (c *candidate) better(o *candidate) bool {
	return cmp.Or(cmp.Compare(c.violations, o.violations), cmp.Compare(c.highest, o.highest), cmp.Compare(len(c.victims), len(o.victims))) < 0
}

// Preempt finds the node where evicting pods does the least harm, for a pod that fits nowhere. It returns
// nil if preemption helps on no node.
//
// Invariant: every victim has a lower priority than the pod, and the pod fits once the victims are gone.
// Victims keep their resources in the state, and the pod is added to the node at once, so no later pod of
// this pass takes the capacity. Terminating pods of lower priority count as freed, and the nominated node
// is tried first, so the next pass evicts no more for the same pod.
func (s *State) Preempt(pod *corev1.Pod, random *rand.Rand) (*Room, error) {
	noVictims := len(s.nodes) == 0 || s.lowestPriority >= Priority(pod)
	neverPreempts := pod.Spec.PreemptionPolicy != nil && *pod.Spec.PreemptionPolicy == corev1.PreemptNever
	if noVictims || neverPreempts {
		return nil, nil
	}
	r, err := s.newRequest(pod)
	if err != nil {
		return nil, err
	}
	first := random.IntN(len(s.nodes))
	if n := s.byName[pod.Status.NominatedNodeName]; n != nil {
		first = n.index // the node that was nominated for it before
	}
	var best *candidate
	found := 0
	lowerPriority := func(p *placedPod) bool { return Priority(p.pod) < Priority(pod) }
	for i := range s.nodes {
		c := s.candidate(r, s.nodes[(first+i)%len(s.nodes)], lowerPriority)
		if c == nil {
			continue
		}
		if found++; best == nil || c.better(best) {
			best = c
		}
		if len(best.victims) == 0 || found >= maxCandidates && best.violations == 0 {
			break
		}
	}
	if best == nil {
		return nil, nil
	}
	chosen := &Room{Node: best.node.object}
	for _, v := range best.victims {
		v.preempted = true
		chosen.Victims = append(chosen.Victims, v.pod)
		s.spend(s.budgets, v.pod)
	}
	s.addPod(pod, best.node)
	return chosen, nil
}

// candidate removes all evictable pods from a node and, if the pod fits then, reprieves as many as
// it can. It leaves the state as it was.
func (s *State) candidate(r *request, n *node, evictable func(*placedPod) bool) *candidate {
	tooLarge := func(a amount) bool { return a.resource >= len(n.capacity) || a.quantity > n.capacity[a.resource] }
	if r.nodeFits.byNode[n.index].reason != "" || slices.ContainsFunc(r.amounts, tooLarge) {
		return nil
	}
	s.loadVictims(n)
	if !n.couldFit(r, evictable) {
		return nil
	}
	removed := map[*placedPod]bool{}
	move := func(p *placedPod, delta int) {
		s.count(p, delta)
		if r.volumes != nil && s.source != nil && s.source.CountVolumes != nil {
			s.source.CountVolumes(p.pod, n.object, delta)
		}
		removed[p] = delta < 0
		for i := range r.spreads {
			r.spreads[i].updateMinCount()
		}
	}
	defer func() {
		for p, gone := range removed {
			if gone {
				move(p, 1)
			}
		}
	}()
	var potentialVictims []*placedPod
	for _, p := range n.pods {
		if !evictable(p) {
			continue
		}
		move(p, -1)
		if !p.preempted && p.pod.DeletionTimestamp == nil {
			potentialVictims = append(potentialVictims, p)
		}
	}
	if len(removed) == 0 || !r.fits(n) {
		return nil
	}
	// choose charges the budgets in this order. It then reprieves pods in reverse order, beginning with
	// those whose eviction would violate a budget.
	choose := func(order func(a, b *placedPod) int) *candidate {
		slices.SortStableFunc(potentialVictims, order)
		violating, allowed := s.splitByViolation(potentialVictims)
		c := &candidate{node: n, highest: math.MinInt32}
		for _, p := range slices.Backward(slices.Concat(allowed, violating)) {
			move(p, 1)
			if !r.fits(n) {
				move(p, -1)
				c.victims, c.highest = append(c.victims, p), max(c.highest, Priority(p.pod))
			}
		}
		violating, _ = s.splitByViolation(c.victims)
		c.violations = len(violating)
		return c
	}
	best := choose(lessImportant)
	if best.violations == 0 {
		return best
	}
	for _, p := range potentialVictims {
		if !removed[p] {
			move(p, -1)
		}
	}
	// Larger victims may mean fewer victims.
	if c := choose(func(a, b *placedPod) int { return cmp.Compare(r.coverage(b), r.coverage(a)) }); c.better(best) {
		return c
	}
	return best
}

// lessImportant orders pods by priority. Of equal ones, the youngest come first. Names
// break ties, so the order in which pods were loaded does not matter.
func lessImportant(a, b *placedPod) int {
	return cmp.Or(cmp.Compare(Priority(a.pod), Priority(b.pod)), b.pod.CreationTimestamp.Compare(a.pod.CreationTimestamp.Time),
		cmp.Compare(a.pod.Namespace, b.pod.Namespace), cmp.Compare(a.pod.Name, b.pod.Name))
}

// coverage sums, over all resources, the fraction of the request that evicting p would free.
func (r *request) coverage(p *placedPod) (sum float64) {
	for _, wanted := range r.amounts {
		for _, a := range p.amounts {
			if a.resource == wanted.resource && a.resource != assumedCPU && a.resource != assumedMemory {
				sum += min(1, a.quantity/wanted.quantity)
			}
		}
	}
	return sum
}

// couldFit reports whether the node would have enough without all evictable pods.
// It is a cheap filter that spares most nodes the search for victims.
func (n *node) couldFit(r *request, evictable func(*placedPod) bool) bool {
	for _, wanted := range r.amounts {
		left := n.capacity[wanted.resource] - n.used[wanted.resource]
		for _, p := range n.pods {
			if !evictable(p) {
				continue
			}
			for _, a := range p.amounts {
				if a.resource == wanted.resource {
					left += a.quantity
				}
			}
		}
		if wanted.quantity > left {
			return false
		}
	}
	return true
}

// splitByViolation separates the pods whose eviction would violate a budget from the others, if all were
// evicted in this order.
func (s *State) splitByViolation(pods []*placedPod) (violating, allowed []*placedPod) {
	budgets := slices.Clone(s.budgets)
	for _, p := range pods {
		if s.spend(budgets, p.pod) {
			allowed = append(allowed, p)
		} else {
			violating = append(violating, p)
		}
	}
	return violating, allowed
}

// spend takes a disruption from each budget of the pod, and reports whether all of them
// had one left.
func (s *State) spend(budgets []Budget, pod *corev1.Pod) (allowed bool) {
	allowed = true
	for i := range budgets {
		if budgets[i].covers(pod) {
			budgets[i].Allowed--
			allowed = allowed && budgets[i].Allowed >= 0
		}
	}
	return allowed
}
