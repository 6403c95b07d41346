package loadbalancer

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/nodefeature"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// idleGrace is the heartbeat timeout of a node without a VIP: its agent sends a heartbeat every ten
// seconds. As soon as an agent knows that its node owns a VIP, it sends one each second.
const idleGrace = 15 * time.Second

// ownership is what a VIP owner's agent has to know.
type ownership struct {
	since     time.Time
	endpoints string    // the versions of its Services' EndpointSlices
	changed   time.Time // when they last changed
}

// recordOwners records since when each node has owned a VIP. HolderGrace counts from then at the
// earliest, because the agent did not send a heartbeat each second before. For VIPs that an earlier
// leader has assigned, it counts from the start of the term.
func (st *controller) recordOwners(w *plan.World, all []*balancer) {
	endpoints := map[string][]string{}
	for _, b := range all {
		if owner := b.service.Annotations[resource.AnnotationHolder]; owner != "" {
			endpoints[owner] = append(append(endpoints[owner], string(b.service.UID)), b.sliceVersions...)
		}
	}
	before := st.owners
	st.owners = map[string]ownership{}
	for owner, list := range endpoints {
		o, known := before[owner]
		if !known {
			o.since = w.Now
		}
		if before == nil {
			o.since = w.TermStart
		}
		slices.Sort(list)
		if text := strings.Join(list, " "); text != o.endpoints {
			o.endpoints = text
			if age := w.HeartbeatAge(owner); !known || age < w.Elapsed(o.changed) { // else an earlier change still waits
				o.changed = w.Now
			}
		}
		st.owners[owner] = o
	}
}

// eligibleOwners returns the nodes that can own a VIP now: they are ready, have no early verdict, their
// last heartbeat is recent, and no label excludes them.
func (st *controller) eligibleOwners(w *plan.World, p *plan.Plan, nodes []*corev1.Node) map[string]bool {
	fit := map[string]bool{}
	for _, node := range nodes {
		if w.View.RestoreUnconfirmed() && !w.View.FromUnconfirmedRestore(plan.KeyOf(node)) {
			p.RequeueAfter(w.Config.ServicePeriod)
			continue // the node of a test copy would take the VIP from the original cluster
		}
		_, excluded := node.Labels[corev1.LabelNodeExcludeBalancers]
		o, owns := st.owners[node.Name]
		waits := owns && w.Config.HolderGrace > config.Default().HolderGrace
		if excluded || node.DeletionTimestamp != nil || nodeutil.ReadyStatus(node) != corev1.ConditionTrue || wire.VerdictOf(node) != wire.Reachable && !waits {
			continue
		}
		if w.Ages != nil {
			left := max(idleGrace, w.Config.HolderGrace) - w.NodeAge(node)
			if owns {
				left = w.Config.HolderGrace - min(w.NodeAge(node), w.Elapsed(o.since))
			}
			// The kernel serves a VIP while the agent is stopped, until its rules are out of date.
			if changed := w.Elapsed(o.changed); owns && left <= 0 && observersHear(w, nodes, node.Name) {
				if left = time.Second; changed < w.NodeAge(node) {
					left = w.Config.HolderGrace - changed
				}
			}
			if left <= 0 {
				continue
			}
			p.RequeueAfter(left) // a missing heartbeat causes no event
		}
		fit[node.Name] = true
	}
	return fit
}

// observersHear reports whether a majority of a node's observers gets replies from it.
func observersHear(w *plan.World, nodes []*corev1.Node, name string) bool {
	if w.Reports == nil {
		return false
	}
	observers, silent, hear := wire.NewObserverRing(nodes).Observers(name), map[string]bool{}, 0
	for _, report := range w.Reports { // an observer that is lost too cannot report the owner
		for _, r := range report.Results {
			if r.State != wire.ProbeUnknown {
				silent[r.Node] = true
			}
		}
	}
	for _, node := range nodes {
		if !silent[node.Name] && slices.Contains(observers, node.Name) && slices.Contains(node.Status.DeclaredFeatures, nodefeature.Observer) && w.NodeAge(node) < idleGrace &&
			!slices.ContainsFunc(w.Reports[node.Name].Results, func(r wire.ProbeResult) bool { return r.Node == name }) {
			hear++
		}
	}
	return 2*hear > len(observers)
}

// requireIPv6 keeps IPv6 VIPs on eligible nodes that have an IPv6 address, if there are any.
func requireIPv6(all []*balancer, nodes []*corev1.Node, fit map[string]bool) {
	able := map[string]bool{}
	for _, node := range nodes {
		if fit[node.Name] && slices.ContainsFunc(wire.NodeIPs(node), netip.Addr.Is6) {
			able[node.Name] = true
		}
	}
	for _, b := range all {
		if b.family == corev1.IPv6Protocol && len(able) > 0 {
			b.able = able
		}
	}
}

// ownerGroups returns the balancers that must have the same owner: those of one Service, and those
// that share a VIP.
func ownerGroups(all []*balancer) (groups [][]*balancer) {
	linked := map[any][]*balancer{}
	for _, b := range all {
		if b.ip.IsValid() {
			linked[b.ip], linked[b.service] = append(linked[b.ip], b), append(linked[b.service], b)
		}
	}
	seen := map[*balancer]bool{}
	for _, first := range all {
		if seen[first] || !first.ip.IsValid() {
			continue
		}
		seen[first] = true
		group := []*balancer{first}
		for i := 0; i < len(group); i++ {
			for _, key := range []any{group[i].ip, group[i].service} {
				for _, b := range linked[key] {
					if !seen[b] {
						seen[b], group = true, append(group, b)
					}
				}
				delete(linked, key)
			}
		}
		groups = append(groups, group)
	}
	return groups
}

// assignOwners chooses a node for each of the ownerGroups. The current owner stays if it can.
// Otherwise it is a node with ready endpoints and few other VIPs.
func assignOwners(all []*balancer, eligible map[string]bool) {
	fitFor := func(group []*balancer) map[string]bool {
		if i := slices.IndexFunc(group, func(b *balancer) bool { return b.able != nil }); i >= 0 {
			return group[i].able
		}
		return eligible
	}
	owned := map[string]int{}
	var unowned [][]*balancer
	for _, group := range ownerGroups(all) {
		owner := currentOwner(group)
		if owner == "" || !canKeep(group, owner, fitFor(group)) {
			unowned = append(unowned, group)
			continue
		}
		owned[owner]++
		setOwner(group, owner)
	}
	for _, group := range unowned {
		best := currentOwner(group) // no other node can have it, and this one may come back
		able := candidates(group, fitFor(group))
		if len(able) == 0 && !eligible[best] {
			able = candidates(group, eligible) // at least the IPv4 VIP works there
		}
		if len(able) > 0 {
			best = slices.MinFunc(able, func(a, b string) int {
				return cmp.Or(endpointsAt(group, b, true)-endpointsAt(group, a, true),
					endpointsAt(group, b, false)-endpointsAt(group, a, false), owned[a]-owned[b], cmp.Compare(a, b))
			})
		}
		owned[best]++
		setOwner(group, best)
	}
}

func setOwner(sharing []*balancer, owner string) {
	for _, b := range sharing {
		b.owner = owner
	}
}

func currentOwner(sharing []*balancer) string {
	for _, b := range sharing {
		if owner := b.service.Annotations[resource.AnnotationHolder]; owner != "" && b.current() == b.ip {
			return owner
		}
	}
	return ""
}

// canKeep reports whether a VIP can stay on its node. The node must be eligible. For a Service with
// externalTrafficPolicy Local it must have an endpoint, unless no other node has one either.
func canKeep(sharing []*balancer, owner string, fit map[string]bool) bool {
	if !fit[owner] {
		return false
	}
	return endpointsAt(sharing, owner, true) > 0 ||
		!slices.ContainsFunc(candidates(sharing, fit), func(name string) bool { return endpointsAt(sharing, name, true) > 0 })
}

// candidates returns the eligible nodes that reach a ready endpoint, sorted by name.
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
