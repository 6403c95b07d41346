package scheduler

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// TryOn predicts whether the successors of some pods would all fit on one node, once those pods are gone. It returns
// the first pod whose successor would not, and why. Nothing is preempted. The state is of no use afterwards.
func (s *State) TryOn(name string, pods []*corev1.Pod) (unfit *corev1.Pod, why string, err error) {
	to := s.byName[name]
	if to == nil {
		return nil, "", fmt.Errorf("node %s does not exist", name)
	}
	if s.source != nil {
		s.load(pods)
	}
	for _, pod := range pods {
		s.forget(pod)
	}
	for _, pod := range pods {
		successor := pod.DeepCopy()
		successor.UID = ""
		successor.Spec.NodeName = ""
		successor.Status = corev1.PodStatus{}
		r, err := s.newRequest(successor)
		if err != nil {
			return nil, "", err
		}
		for i := range r.spreads {
			r.spreads[i].updateMinCount()
		}
		reasons := newFitError(1)
		if r.explain(to, reasons); len(reasons.Reasons) > 0 {
			return pod, strings.Join(slices.Sorted(maps.Keys(reasons.Reasons)), ", "), nil
		}
		s.addPod(successor, to)
	}
	return nil, "", nil
}

// FitsOnlyInPlaceOf reports whether a waiting pod fits on the node of another one once that is gone, and not before.
// The state is of no use afterwards.
func (s *State) FitsOnlyInPlaceOf(pod, old *corev1.Pod) (bool, error) {
	n := s.nodeOf(old)
	if n == nil {
		return false, nil
	}
	s.loadVictims(n)
	r, err := s.newRequest(pod)
	if err != nil {
		return false, err
	}
	fits := func() bool {
		for i := range r.spreads {
			r.spreads[i].updateMinCount()
		}
		return r.fits(n)
	}
	if fits() {
		return false, nil
	}
	s.forget(old)
	if s.source != nil && s.source.CountVolumes != nil {
		s.source.CountVolumes(old, n.object, -1)
	}
	return fits(), nil
}

// forget takes a pod out of its node's usage, and out of the counts for spreading and affinity.
func (s *State) forget(pod *corev1.Pod) {
	from := s.nodeOf(pod)
	if from == nil {
		return
	}
	for _, p := range from.pods {
		if p.pod.UID == pod.UID {
			s.count(p, -1)
			s.pods[pod.Namespace] = slices.DeleteFunc(s.pods[pod.Namespace], func(o *placedPod) bool { return o == p })
		}
	}
}
