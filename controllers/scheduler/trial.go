package scheduler

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// trial moves pods to see whether they fit, and can take the moves back. It uses the filters, but not the score.
type trial struct {
	*State
	lost  *node // may be nil
	moves []trialMove
}

type trialMove struct {
	pod  *placedPod
	from *node
}

func (s *State) shift(p *placedPod, to *node) {
	s.count(p, -1)
	p.node.pods = slices.DeleteFunc(p.node.pods, func(other *placedPod) bool { return other == p })
	p.node = to
	to.pods = append(to.pods, p)
	s.count(p, 1)
}

func (t *trial) move(p *placedPod, to *node) {
	t.moves = append(t.moves, trialMove{p, p.node})
	t.shift(p, to)
}

// undo takes back all moves but the first keep.
func (t *trial) undo(keep int) {
	for _, m := range slices.Backward(t.moves[keep:]) {
		t.shift(m.pod, m.from)
	}
	t.moves = t.moves[:keep]
}

// asSuccessor calls use with the request of the pod's successor, while the pod itself does not count.
func (t *trial) asSuccessor(p *placedPod, use func(*request)) error {
	r, err := t.newRequest(p.pod)
	if err != nil {
		return err
	}
	t.count(p, -1)
	defer t.count(p, 1)
	for i := range r.spreads {
		t.updateSpread(&r.spreads[i])
	}
	use(r)
	return nil
}

// updateSpread leaves out a domain that the lost node's taints would make ineligible.
func (t *trial) updateSpread(c *spread) {
	if t.lost != nil && c.honorsTaints && c.nodes[t.lost.index] {
		domain := c.topology.domainOf[t.lost.index]
		c.domains[domain] = slices.ContainsFunc(t.nodes, func(n *node) bool {
			return n != t.lost && c.nodes[n.index] && c.topology.domainOf[n.index] == domain
		})
		defer func() { c.domains[domain] = true }()
	}
	c.updateMinCount()
}

// moveAway puts the pod on the first other node that takes it.
func (t *trial) moveAway(p *placedPod) (moved bool, err error) {
	to := -1
	err = t.asSuccessor(p, func(r *request) {
		to = slices.IndexFunc(t.nodes, func(n *node) bool { return n != p.node && n != t.lost && r.fits(n) })
	})
	if to >= 0 {
		t.move(p, t.nodes[to])
	}
	return to >= 0, err
}

// TryLoss predicts which of a node's pods would stay Pending if the node were lost, and why. It places them in their
// order. mayDisplace is as for Displace. The state must come from New, and is afterwards as before.
func (s *State) TryLoss(
	node string, pods []*corev1.Pod, mayDisplace func(pod, victim *corev1.Pod) bool,
) map[*corev1.Pod]*FitError {
	t := &trial{State: s, lost: s.byName[node]}
	if t.lost == nil {
		return nil
	}
	defer t.undo(0)
	pending := map[*corev1.Pod]*FitError{}
	for _, pod := range pods {
		i := slices.IndexFunc(t.lost.pods, func(p *placedPod) bool { return p.pod == pod })
		if i < 0 {
			continue
		}
		unfit, err := t.replace(t.lost.pods[i], func(victim *corev1.Pod) bool { return mayDisplace(pod, victim) })
		if err != nil { // its constraints are invalid, so the scheduler would refuse it too
			unfit = newFitError(len(s.nodes))
			unfit.Reasons[err.Error()] = len(s.nodes)
		}
		if unfit != nil {
			pending[pod] = unfit
		}
	}
	return pending
}

// replace moves a pod off the lost node, or says why no node takes it.
func (t *trial) replace(p *placedPod, movable func(*corev1.Pod) bool) (*FitError, error) {
	if moved, err := t.moveAway(p); moved || err != nil {
		return nil, err
	}
	chosen, err := t.displace(p.pod, movable)
	if err != nil {
		return nil, err
	}
	if chosen != nil {
		t.move(p, chosen.node)
		return nil, nil
	}
	unfit := newFitError(len(t.nodes) - 1)
	return unfit, t.asSuccessor(p, func(r *request) {
		for _, n := range t.nodes {
			if n == t.lost || r.volumeConflict(n) != "" || r.nodeFits.byNode[n.index].reason != "" {
				continue // no other pod is the cause there
			}
			r.explain(n, unfit)
		}
	})
}
