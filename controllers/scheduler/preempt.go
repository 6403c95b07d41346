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
// that one breaks no budget.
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

// Room is a node that can take a pod as soon as others have left it.
type Room struct {
	Node *corev1.Node
	// Victims are those that have to be told to leave. There are none if the pods that
	// leave already are enough.
	Victims []*corev1.Pod
}

// candidate is a node with those that would have to leave it.
type candidate struct {
	node    *node
	victims []*placed
	broken  int   // victims whose budget allows no more
	highest int32 // priority of a victim
}

// better reports whether c does less harm than o.
func (c *candidate) better(o *candidate) bool {
	return cmp.Or(cmp.Compare(c.broken, o.broken), cmp.Compare(c.highest, o.highest), cmp.Compare(len(c.victims), len(o.victims))) < 0
}

// Preempt finds the node where the fewest and least important pods of lower priority have
// to leave for a pod that fits nowhere. It keeps the room for the pod: nobody else gets
// it in this pass. It returns nil if no node would do.
func (s *State) Preempt(pod *corev1.Pod, random *rand.Rand) (*Room, error) {
	if len(s.nodes) == 0 || s.lowest >= Priority(pod) || pod.Spec.PreemptionPolicy != nil && *pod.Spec.PreemptionPolicy == corev1.PreemptNever {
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
	for i := range s.nodes {
		c := s.candidate(r, s.nodes[(first+i)%len(s.nodes)])
		if c == nil {
			continue
		}
		if found++; best == nil || c.better(best) {
			best = c
		}
		if len(best.victims) == 0 || found >= maxCandidates && best.broken == 0 {
			break
		}
	}
	if best == nil {
		return nil, nil
	}
	chosen := &Room{Node: best.node.object}
	for _, v := range best.victims {
		v.leaves = true
		chosen.Victims = append(chosen.Victims, v.pod)
		s.spend(s.budgets, v.pod)
	}
	s.book(pod, best.node)
	return chosen, nil
}

// candidate takes all pods of lower priority from a node and, if the pod fits then, gives
// back as many as it can. It leaves the state as it was.
func (s *State) candidate(r *request, n *node) *candidate {
	tooLarge := func(a amount) bool { return a.resource >= len(n.capacity) || a.quantity > n.capacity[a.resource] }
	if r.nodeFits.of[n.index].why != "" || slices.ContainsFunc(r.amounts, tooLarge) {
		return nil
	}
	if s.loadVictims(n); !n.couldHave(r) {
		return nil
	}
	removed := map[*placed]bool{}
	move := func(p *placed, by int) {
		s.count(p, by)
		removed[p] = by < 0
		for i := range r.spreads {
			r.spreads[i].level()
		}
	}
	defer func() {
		for p, gone := range removed {
			if gone {
				move(p, 1)
			}
		}
	}()
	var staying []*placed
	for _, p := range n.pods {
		if Priority(p.pod) >= Priority(r.pod) {
			continue
		}
		move(p, -1)
		if !p.leaves && p.pod.DeletionTimestamp == nil {
			staying = append(staying, p)
		}
	}
	if len(removed) == 0 || !r.fits(n) {
		return nil
	}
	// choose spends the budgets in this order, and gives back first those for whom nothing
	// is left, then the others, the last one first.
	choose := func(order func(a, b *placed) int) *candidate {
		slices.SortStableFunc(staying, order)
		guarded, free := s.byBudget(staying)
		c := &candidate{node: n, highest: math.MinInt32}
		for _, p := range slices.Backward(slices.Concat(free, guarded)) {
			if move(p, 1); !r.fits(n) {
				move(p, -1)
				c.victims, c.highest = append(c.victims, p), max(c.highest, Priority(p.pod))
			}
		}
		guarded, _ = s.byBudget(c.victims)
		c.broken = len(guarded)
		return c
	}
	best := choose(lessImportant)
	if best.broken == 0 {
		return best
	}
	for _, p := range staying {
		if !removed[p] {
			move(p, -1)
		}
	}
	// Fewer may have to leave if they are larger.
	if c := choose(func(a, b *placed) int { return cmp.Compare(r.share(b), r.share(a)) }); c.better(best) {
		return c
	}
	return best
}

// lessImportant orders pods by priority. Of equal ones, the youngest come first. Names
// break ties, so the order in which pods were loaded does not matter.
func lessImportant(a, b *placed) int {
	return cmp.Or(cmp.Compare(Priority(a.pod), Priority(b.pod)), b.pod.CreationTimestamp.Compare(a.pod.CreationTimestamp.Time),
		cmp.Compare(a.pod.Namespace, b.pod.Namespace), cmp.Compare(a.pod.Name, b.pod.Name))
}

// share is how much of what is wanted the pod has.
func (r *request) share(p *placed) (sum float64) {
	for _, wanted := range r.amounts {
		for _, a := range p.amounts {
			if a.resource == wanted.resource {
				sum += min(1, a.quantity/wanted.quantity)
			}
		}
	}
	return sum
}

// couldHave reports whether the node would have enough without all pods of lower priority.
// It is a quick look that spares most nodes the long one.
func (n *node) couldHave(r *request) bool {
	for _, wanted := range r.amounts {
		left := n.capacity[wanted.resource] - n.used[wanted.resource]
		for _, p := range n.pods {
			if Priority(p.pod) >= Priority(r.pod) {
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

// byBudget tells the pods whose removal would break a budget from the others, if all of
// them had to go, in this order.
func (s *State) byBudget(pods []*placed) (guarded, free []*placed) {
	budgets := slices.Clone(s.budgets)
	for _, p := range pods {
		if s.spend(budgets, p.pod) {
			free = append(free, p)
		} else {
			guarded = append(guarded, p)
		}
	}
	return guarded, free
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
