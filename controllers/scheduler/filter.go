package scheduler

import "cmp"

// The reasons that come from other pods, in the words of kube-scheduler.
const (
	noPorts                      = "node(s) didn't have free ports for the requested pod ports"
	noDomain                     = "node(s) didn't match pod topology spread constraints (missing required label)"
	tooSkewed                    = "node(s) didn't match pod topology spread constraints"
	affinityMismatch             = "node(s) didn't match pod affinity rules"
	antiAffinityMismatch         = "node(s) didn't match pod anti-affinity rules"
	existingAntiAffinityMismatch = "node(s) didn't satisfy existing pods anti-affinity rules"
)

// fits reports whether the node can take the pod.
func (r *request) fits(n *node) bool {
	return r.nodeFits.byNode[n.index].reason == "" && n.has(r.amounts) && r.topologyConflict(n) == "" && r.freePorts(n) && r.volumeConflict(n) == ""
}

// reasons lists why the node cannot take the pod, and is empty if it can. The filters run in
// kube-scheduler's order, and the first failure ends the check. Only resources can give several reasons.
func (r *request) reasons(n *node) []string {
	if reason := r.nodeFits.byNode[n.index].reason; reason != "" {
		return []string{reason}
	}
	if !r.freePorts(n) {
		return []string{noPorts}
	}
	var short []string
	for _, a := range r.amounts {
		switch {
		case n.has([]amount{a}):
		case a.resource == podSlots:
			short = append(short, "Too many pods")
		default:
			short = append(short, "Insufficient "+string(r.resources.names[a.resource]))
		}
	}
	if len(short) > 0 {
		return short
	}
	if reason := cmp.Or(r.topologyConflict(n), r.volumeConflict(n)); reason != "" {
		return []string{reason}
	}
	return nil
}

// has reports whether the node has these amounts free.
func (n *node) has(amounts []amount) bool {
	for _, a := range amounts {
		if a.resource >= len(n.capacity) || n.used[a.resource]+a.quantity > n.capacity[a.resource] {
			return false
		}
	}
	return true
}

func (r *request) freePorts(n *node) bool {
	for _, wanted := range r.ports {
		for _, held := range n.ports {
			if wanted.conflicts(held) {
				return false
			}
		}
	}
	return true
}

// topologyConflict returns the reason if the node violates a spread constraint or pod affinity, or "".
func (r *request) topologyConflict(n *node) string {
	for i := range r.spreads {
		skew, ok := r.spreads[i].skew(n)
		if !ok {
			return noDomain
		}
		if skew > r.spreads[i].maxSkew {
			return tooSkewed
		}
	}
	for i := range r.affinity {
		if !r.affinity[i].satisfiesAffinity(n) {
			return affinityMismatch
		}
	}
	for i := range r.antiAffinity {
		if !r.antiAffinity[i].satisfiesAntiAffinity(n) {
			return antiAffinityMismatch
		}
	}
	for _, c := range r.existingAntiAffinity {
		if count, _ := c.at(n); count > 0 {
			return existingAntiAffinityMismatch
		}
	}
	return ""
}
