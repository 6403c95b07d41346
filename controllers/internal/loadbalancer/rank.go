package loadbalancer

import (
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/nodefeature"
	"github.com/shepherd-project/shepherd/api/vipstate"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

const (
	// upgradeGrace replaces HolderGrace for an owner that mayBeUpgrading.
	upgradeGrace = 15 * time.Second
	// electionCredit is the part of HolderGrace that counts as over when a term starts. The old leader's
	// machine may be the owner's, and an election has delayed the failover already.
	electionCredit = time.Second
	// heardLater is how much newer than a silent owner's last heartbeat its successor's must be. Otherwise
	// both may have lost the servers, and visitors still reach the owner.
	heardLater = 2 * time.Second
	// silentPoll is the time between passes while a node is silent, because heartbeats cause no events.
	silentPoll = 250 * time.Millisecond
)

// handicap is a bit set of the reasons why a live node should not own a VIP; a greater value is worse.
// A VIP moves only to a node with a smaller one, so a fault that all nodes share moves nothing.
type handicap int

const (
	cordoned handicap = 1 << iota
	stopping
	notForwarding
)

func handicapOf(node *corev1.Node) (h handicap) {
	if node.Spec.Unschedulable {
		h |= cordoned
	}
	for _, c := range node.Status.Conditions {
		switch {
		case c.Status != corev1.ConditionTrue:
		case c.Type == vipstate.ConditionStopping:
			h |= stopping
		case c.Type == vipstate.ConditionFirewall, c.Type == vipstate.ConditionNftables:
			h |= notForwarding
		}
	}
	return h
}

// rank is what decides between the nodes for a VIP.
type rank struct {
	handicap handicap
	age      time.Duration // of its last heartbeat
	silent   bool          // see isSilent
	failover bool          // its agent declares vipstate.Feature
}

// recordWatched records since when each node has had to send a heartbeat each second. HolderGrace
// counts from then at the earliest. A node that has missed it stays watched until it is heard again,
// or it would pass for an idle one and get the VIP back.
func (st *controller) recordWatched(w *plan.World, all []*balancer, nodes []*corev1.Node) {
	owners, standbys := map[string]bool{}, map[string]bool{}
	for _, b := range all {
		if b.current().IsValid() { // otherwise the annotations are a client's
			owners[b.service.Annotations[wire.AnnotationVIPOwner]], standbys[vipstate.Of(b.service).Standby] = true, true
		}
	}
	before, named := st.watched, st.named
	st.owners, st.watched, st.named = owners, map[string]time.Time{}, map[string]time.Time{}
	for _, node := range nodes {
		since, known := before[node.Name]
		age := w.NodeAge(node)
		switch {
		case owners[node.Name]:
		case standbys[node.Name] && slices.Contains(node.Status.DeclaredFeatures, vipstate.Feature):
			at, was := named[node.Name]
			if !was {
				at = w.Now
			}
			if st.named[node.Name] = at; !known && age >= w.Elapsed(at) {
				continue // its agent may not know yet
			}
		case !known || age < w.Config.HolderGrace:
			continue
		}
		if before == nil {
			since = w.TermStart.Add(-electionCredit)
		} else if !known {
			since = w.Now
		}
		st.watched[node.Name] = since
	}
}

// leaseLeft is the time until an owner or a standby has missed HolderGrace. That is a lease, and no reading of
// the node's health: the owner's kernel drops the VIP soon afterwards, even if the agent is only restarting.
func (st *controller) leaseLeft(w *plan.World, node *corev1.Node) (left time.Duration, hasLease bool) {
	since, watched := st.watched[node.Name]
	if !watched || w.Ages == nil {
		return 0, false
	}
	if mayBeUpgrading(w, node) {
		return max(upgradeGrace, w.Config.HolderGrace) - w.NodeAge(node), true
	}
	return w.Config.HolderGrace - min(w.NodeAge(node), w.Elapsed(since)), true
}

// healthOf is wire.HealthOf, with the lease of a VIP.
func (st *controller) healthOf(w *plan.World, node *corev1.Node) wire.NodeHealth {
	health := wire.HealthOf(node)
	left, hasLease := st.leaseLeft(w, node)
	expired := hasLease && left <= 0
	// An operator who raises --holder-grace wants the owner to outlast an early reading.
	waits := st.owners[node.Name] && w.Config.HolderGrace > config.Default().HolderGrace
	switch {
	case expired && health == wire.NodeHealthy:
		return wire.NodeSilent
	case !expired && waits && wire.NodeReady(node):
		return wire.NodeHealthy
	}
	return health
}

// mayBeUpgrading reports whether a node has an agent that stops without a handover, and a kernel that
// responds to pings. That kernel keeps its VIPs, so a move during a restart would only reset connections.
func mayBeUpgrading(w *plan.World, node *corev1.Node) bool {
	features := node.Status.DeclaredFeatures
	if w.Reports == nil || slices.Contains(features, vipstate.Feature) || !slices.Contains(features, nodefeature.Observer) {
		return false
	}
	for _, report := range w.Reports {
		if slices.ContainsFunc(report.Results, func(r wire.ProbeResult) bool { return r.Node == node.Name }) {
			return false
		}
	}
	return true
}

// isSilent reports whether a node's agent is not heard, and the node has no other sign of failure.
func (st *controller) isSilent(w *plan.World, node *corev1.Node) bool {
	health := st.healthOf(w, node)
	return health == wire.NodeSilent || health == wire.NodeFrozen
}

// eligibleOwners returns the nodes that can own a VIP now: they are healthy, and no label excludes them.
// They may still have a handicap.
func (st *controller) eligibleOwners(w *plan.World, p *plan.Plan, nodes []*corev1.Node) map[string]bool {
	fit := map[string]bool{}
	for _, node := range nodes {
		allowed := node.Annotations[handover.MayOwnVIPs] == strconv.FormatUint(w.View.Epoch(), 10)
		if w.View.RestoreUnconfirmed() && !w.View.FromUnconfirmedRestore(plan.KeyOf(node)) && !allowed {
			p.RequeueAfter(w.Config.ServicePeriod)
			continue // the node of a test copy would take the VIP from the original cluster
		}
		_, excluded := node.Labels[corev1.LabelNodeExcludeBalancers]
		if excluded || node.DeletionTimestamp != nil {
			continue
		}
		left, hasLease := st.leaseLeft(w, node)
		switch {
		case st.healthOf(w, node) == wire.NodeHealthy:
			fit[node.Name] = true
			if hasLease {
				p.RequeueAfter(left) // a missing heartbeat causes no event
			}
		case hasLease && st.isSilent(w, node):
			p.RequeueAfter(silentPoll)
		}
	}
	return fit
}

// rankNodes gives each balancer the ranks of all nodes.
func (st *controller) rankNodes(w *plan.World, all []*balancer, nodes []*corev1.Node) {
	ranks := make(map[string]rank, len(nodes))
	for _, node := range nodes {
		ranks[node.Name] = rank{
			handicap: handicapOf(node), age: w.NodeAge(node), failover: slices.Contains(node.Status.DeclaredFeatures, vipstate.Feature),
			silent: st.isSilent(w, node),
		}
	}
	for _, b := range all {
		// It outlasts the grace, so that a dead agent's kernel serves until the successor does.
		b.ranks, b.failover.Lifetime = ranks, (w.Config.HolderGrace + 2*time.Second - 1).Truncate(time.Second)
	}
}
