package scheduler

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// request holds a pod's requests and constraints, precomputed for filtering and scoring.
type request struct {
	pod      *corev1.Pod
	amounts  []amount
	scored   [len(scored)]float64 // those of amounts that count in the score
	ports    []hostPort
	nodeFits *nodeFits
	affinityTerms
	spreads     []spread // that must hold
	softSpreads []spread
	// spreadWeights has one for each of softSpreads, or is nil; see weighSpreads.
	spreadWeights []float64
	resources     *resources
	images        []*imageLocality
	// volumes says why the pod cannot have its volumes on a node, or ""; nil if any node has
	// them.
	volumes func(*corev1.Node) string
}

func (s *State) newRequest(pod *corev1.Pod) (*request, error) {
	r := &request{pod: pod, amounts: s.resources.amounts(pod), ports: hostPorts(pod), resources: s.resources, images: s.imagesOf(pod)}
	for _, a := range r.amounts {
		if a.resource < len(r.scored) {
			r.scored[a.resource] = a.quantity
		}
	}
	if s.volumes != nil && slices.ContainsFunc(pod.Spec.Volumes, isClaimed) {
		r.volumes = func(n *corev1.Node) string { return s.volumes(pod, n) }
	}
	s.loadRelated(r)
	var err error
	if r.nodeFits, err = s.nodeFitsFor(pod); err != nil {
		return nil, err
	}
	if r.affinityTerms, err = s.affinityTermsOf(pod); err != nil {
		return nil, err
	}
	r.spreads, r.softSpreads, err = s.spreadsOf(pod, r.nodeFits)
	return r, err
}

// isClaimed reports whether a volume may be bound to some nodes.
func isClaimed(v corev1.Volume) bool {
	return v.PersistentVolumeClaim != nil || v.Ephemeral != nil || v.CSI != nil
}

// volumeConflict says why the node cannot have the pod's volumes, or is "".
func (r *request) volumeConflict(n *node) string {
	if r.volumes == nil {
		return ""
	}
	return r.volumes(n.object)
}
