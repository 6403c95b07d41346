package scheduler

import (
	"math/rand/v2"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// Relocate predicts where the replacement of a running pod would go if the pod were moved. If that node
// satisfies the pod's preferences at least as well as its own, and accept agrees, it adds the replacement
// there and returns the node. Otherwise it returns nil, and the state is as before.
func (s *State) Relocate(pod *corev1.Pod, random *rand.Rand, accept func(*corev1.Node) bool) (*corev1.Node, error) {
	from, owner := s.nodeOf(pod), controllerUID(pod)
	replacement := pod.DeepCopy()
	replacement.UID, replacement.Spec.NodeName, replacement.Status = "", "", corev1.PodStatus{}
	r, err := s.newRequest(replacement) // it loads the pod, too
	if err != nil || from == nil {
		return nil, err
	}
	i := slices.IndexFunc(from.pods, func(p *placedPod) bool { return p.pod.UID == pod.UID && !p.departing })
	if i < 0 || owner == "" {
		return nil, nil
	}
	old := from.pods[i]
	s.setDeparting(old, true)
	for _, spreads := range [][]spread{r.spreads, r.softSpreads} {
		for i := range spreads {
			spreads[i].updateMinCount()
		}
	}
	if to, _ := s.choose(r, random); to != nil { // the only error is that no node fits
		here, there := r.score(from, 0).aboveSiblings(), r.score(to, 0).aboveSiblings()
		if !here.better(&there) && accept(to.object) {
			s.addPod(replacement, to)
			return to.object, nil
		}
	}
	s.setDeparting(old, false)
	return nil, nil
}

// setDeparting takes a pod out of the counts of the spread, or puts it back. It keeps its resources.
func (s *State) setDeparting(p *placedPod, departing bool) {
	owner := controllerUID(p.pod)
	s.count(p, -1)
	p.departing = departing
	s.count(p, 1)
	if departing {
		i := slices.Index(s.owned[owner], p.node.index)
		s.owned[owner] = slices.Delete(s.owned[owner], i, i+1)
	} else {
		s.owned[owner] = append(s.owned[owner], p.node.index)
	}
	clear(s.shortlists) // they assume that nodes only get worse
}
