package controllers

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

// idleGrace is how long a node may be silent if it has no address of a load balancer:
// its agent sends a heartbeat every ten seconds. As soon as an agent knows that its
// node has such an address, it sends one each second.
const idleGrace = 15 * time.Second

// noteHolders remembers since when each node has addresses. HolderGrace counts from
// then at the earliest, because the agent did not send a heartbeat each second before.
// For addresses that an earlier leader has given, that moment is the start of these
// controllers.
func (st *balancerState) noteHolders(w *world, all []*balancer) {
	before := st.holding
	now := map[string]time.Time{}
	for _, b := range all {
		holder := b.service.Annotations[resource.AnnotationHolder]
		if since, known := before[holder]; known {
			now[holder] = since
		} else if holder != "" && before == nil {
			now[holder] = w.since
		} else if holder != "" {
			now[holder] = w.now
		}
	}
	st.holding = now
}

// holders are the nodes that can have addresses now: they are ready, their last
// heartbeat is recent, and nobody has excluded them.
func (st *balancerState) holders(w *world, p *plan, nodes []*corev1.Node) map[string]bool {
	fit := map[string]bool{}
	for _, node := range nodes {
		_, excluded := node.Labels[corev1.LabelNodeExcludeBalancers]
		if excluded || node.DeletionTimestamp != nil || nodeReady(node) != corev1.ConditionTrue {
			continue
		}
		if w.ages != nil {
			left := max(idleGrace, w.config.HolderGrace) - w.age(node)
			if since, holds := st.holding[node.Name]; holds {
				left = w.config.HolderGrace - min(w.age(node), w.elapsed(since))
			}
			if left <= 0 {
				continue
			}
			p.again(left) // silence makes no event that would start the next pass
		}
		fit[node.Name] = true
	}
	return fit
}

// nameHolders chooses a node for each address. The present node stays if it can.
// Otherwise it is one with ready endpoints that has few other addresses. Services with
// the same address get the same node.
func nameHolders(all []*balancer, fit map[string]bool) {
	shared := map[netip.Addr][]*balancer{}
	var order []netip.Addr
	for _, b := range all {
		if !b.ip.IsValid() {
			continue
		}
		if shared[b.ip] == nil {
			order = append(order, b.ip)
		}
		shared[b.ip] = append(shared[b.ip], b)
	}
	held := map[string]int{}
	var homeless []netip.Addr
	for _, ip := range order {
		holder := presentHolder(shared[ip])
		if holder == "" || !serves(shared[ip], holder, fit) {
			homeless = append(homeless, ip)
			continue
		}
		held[holder]++
		setHolder(shared[ip], holder)
	}
	for _, ip := range homeless {
		best := presentHolder(shared[ip]) // no other node can have it, and this one may come back
		if able := candidates(shared[ip], fit); len(able) > 0 {
			best = slices.MinFunc(able, func(a, b string) int {
				return cmp.Or(endpointsAt(shared[ip], b, true)-endpointsAt(shared[ip], a, true),
					endpointsAt(shared[ip], b, false)-endpointsAt(shared[ip], a, false), held[a]-held[b], cmp.Compare(a, b))
			})
		}
		held[best]++
		setHolder(shared[ip], best)
	}
}

func setHolder(sharing []*balancer, holder string) {
	for _, b := range sharing {
		b.holder = holder
	}
}

func presentHolder(sharing []*balancer) string {
	for _, b := range sharing {
		if holder := b.service.Annotations[resource.AnnotationHolder]; holder != "" && currentAddress(b.service) == b.ip {
			return holder
		}
	}
	return ""
}

// serves reports whether an address can stay on its node. The node must be fit. And if
// a service accepts requests only on nodes with its own endpoints, the node must have
// one, unless no other node has one either.
func serves(sharing []*balancer, holder string, fit map[string]bool) bool {
	if !fit[holder] {
		return false
	}
	return endpointsAt(sharing, holder, true) > 0 ||
		!slices.ContainsFunc(candidates(sharing, fit), func(name string) bool { return endpointsAt(sharing, name, true) > 0 })
}

// candidates are the fit nodes from which a ready endpoint is reached, sorted by name.
func candidates(sharing []*balancer, fit map[string]bool) []string {
	able := map[string]bool{}
	for _, b := range sharing {
		from := b.ready
		if b.anywhere && b.service.Spec.ExternalTrafficPolicy != corev1.ServiceExternalTrafficPolicyLocal {
			from = fit
		}
		for name := range from {
			if fit[name] {
				able[name] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(able))
}

// endpointsAt counts the services that have a ready endpoint on the node. With local it
// counts only those that accept requests only there.
func endpointsAt(sharing []*balancer, node string, local bool) int {
	n := 0
	for _, b := range sharing {
		bound := b.service.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
		if b.ready[node] && (bound || !local) || b.anywhere && !bound && !local {
			n++
		}
	}
	return n
}
