package scheduler

import (
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// spreadByOwner are the controllers whose pods are all that a Service would add to the spread.
var spreadByOwner = []string{"ReplicaSet", "StatefulSet", "ReplicationController", "DaemonSet"}

// serviceSpreadsOf returns kube-scheduler's default constraints, which spread the pods of a Service.
func (s *State) serviceSpreadsOf(pod *corev1.Pod, fits *nodeFits) (soft []spread, _ error) {
	owner := metav1.GetControllerOfNoCopy(pod)
	if s.source == nil || s.source.ServiceLabels == nil || owner != nil && slices.Contains(spreadByOwner, owner.Kind) {
		return nil, nil
	}
	selector := &metav1.LabelSelector{MatchLabels: s.source.ServiceLabels(pod)}
	if len(selector.MatchLabels) == 0 {
		return nil, nil
	}
	for _, constraint := range []corev1.TopologySpreadConstraint{
		{TopologyKey: corev1.LabelHostname, MaxSkew: 3, LabelSelector: selector},
		{TopologyKey: corev1.LabelTopologyZone, MaxSkew: 5, LabelSelector: selector},
	} {
		c, err := s.spreadOf(pod, fits, nil, &constraint)
		if err != nil {
			return nil, err
		}
		c.isDefault = true
		soft = append(soft, c)
	}
	return soft, nil
}

// lacksSpreadLabel reports whether the node is in no domain of one of the pod's own soft constraints.
func (r *request) lacksSpreadLabel(n *node) bool {
	return slices.ContainsFunc(r.softSpreads, func(c spread) bool {
		return !c.isDefault && c.topology.domainOf[n.index] < 0
	})
}

// weighSpreads gives more weight to a soft constraint with more domains that can take the pod. Otherwise the large
// counts of a few zones would drown those of the nodes.
func (r *request) weighSpreads(nodes []*node) {
	if len(r.softSpreads) < 2 {
		return
	}
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return r.lacksSpreadLabel(n) || !r.fits(n) })
	r.spreadWeights = nil
	for _, c := range r.softSpreads {
		seen := make([]bool, c.topology.domains+1) // the first is for nodes without a domain
		domains := 0
		for _, n := range nodes {
			if i := c.topology.domainOf[n.index] + 1; !seen[i] {
				seen[i] = true
				domains++
			}
		}
		r.spreadWeights = append(r.spreadWeights, math.Log(float64(domains+2)))
	}
}

// spreadPenalty is the weighted number of matching pods in the node's domains.
func (r *request) spreadPenalty(n *node) int {
	if r.lacksSpreadLabel(n) {
		return math.MaxInt
	}
	sum := 0.0
	for i := range r.softSpreads {
		c, weight := &r.softSpreads[i], 1.0
		if r.spreadWeights != nil {
			weight = r.spreadWeights[i]
		}
		if count, ok := c.at(n); ok {
			sum += float64(count)*weight + float64(c.maxSkew-1)
		}
	}
	return int(math.Round(sum))
}
