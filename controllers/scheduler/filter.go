package scheduler

import "cmp"

// The reasons that come from other pods, in the words of kube-scheduler.
const (
	noPorts       = "node(s) didn't have free ports for the requested pod ports"
	noDomain      = "node(s) didn't match pod topology spread constraints (missing required label)"
	tooSkewed     = "node(s) didn't match pod topology spread constraints"
	notNear       = "node(s) didn't match pod affinity rules"
	notFar        = "node(s) didn't match pod anti-affinity rules"
	othersKeepOff = "node(s) didn't satisfy existing pods anti-affinity rules"
)

// fits reports whether the node can take the pod.
func (r *request) fits(n *node) bool {
	return r.nodeFits.of[n.index].why == "" && n.has(r.amounts) && r.disturbed(n) == "" && r.freePorts(n) && r.lacksVolumes(n) == ""
}

// reasons lists why the node cannot take the pod; nothing means that it can. Only
// resources can give more than one reason: the others end the look at the node, in the
// order in which Kubernetes has them.
func (r *request) reasons(n *node) []string {
	if why := r.nodeFits.of[n.index].why; why != "" {
		return []string{why}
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
	if why := cmp.Or(r.disturbed(n), r.lacksVolumes(n)); why != "" {
		return []string{why}
	}
	return nil
}

// has reports whether so much is left.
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

// disturbed says how the pods around the node speak against it, or is "".
func (r *request) disturbed(n *node) string {
	for i := range r.spreads {
		skew, ok := r.spreads[i].skew(n)
		if !ok {
			return noDomain
		}
		if skew > r.spreads[i].maxSkew {
			return tooSkewed
		}
	}
	for i := range r.near {
		if !r.near[i].near(n) {
			return notNear
		}
	}
	for i := range r.far {
		if !r.far[i].far(n) {
			return notFar
		}
	}
	for _, c := range r.keptOff {
		if count, _ := c.at(n); count > 0 {
			return othersKeepOff
		}
	}
	return ""
}
