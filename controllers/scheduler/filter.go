package scheduler

import "github.com/shepherd-project/shepherd/api/wire"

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

// explain adds to unfit why the node cannot take the pod, or nothing if it can. The filters run in
// kube-scheduler's order, and the first failure ends the check. Only resources can give several reasons.
func (r *request) explain(n *node, unfit *FitError) {
	if reason := r.nodeFits.byNode[n.index].reason; reason != "" {
		unfit.Reasons[reason]++
		return
	}
	if !r.freePorts(n) {
		unfit.Reasons[noPorts]++
		return
	}
	if !n.has(r.amounts) {
		r.explainResources(n, unfit)
		return
	}
	if reason := r.topologyConflict(n); reason != "" {
		unfit.Reasons[reason]++
		return
	}
	if reason := r.volumeConflict(n); reason != "" {
		unfit.Reasons[reason]++
		unfit.Cause = wire.CauseVolume
	}
}

func (r *request) explainResources(n *node, unfit *FitError) {
	for _, a := range r.amounts {
		if n.has([]amount{a}) {
			continue
		}
		name := r.resources.names[a.resource]
		reason := "Insufficient " + string(name)
		if a.resource == podSlots {
			reason = "Too many pods"
		}
		unfit.Reasons[reason]++
		unfit.Lacking[reason] = name
	}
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
	if !r.satisfiesAffinity(n) {
		return affinityMismatch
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
