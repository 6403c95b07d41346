package netsync

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/problem"
	"github.com/shepherd-project/shepherd/agent/network/address"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lbstatus"
	"github.com/shepherd-project/shepherd/api/wire/vipstate"
)

const (
	// vipInterval is how often the claims are adapted to the state of the servers.
	vipInterval = 250 * time.Millisecond
	// serversLostAfter is how long a heartbeat may take before the servers count as lost. It leaves time
	// to try a second server.
	serversLostAfter = 1500 * time.Millisecond
	// handoverTimeout limits the wait for successors at a stop. It outlasts one that turns out to be dead.
	// Without servers the limit is electionTimeout.
	handoverTimeout, electionTimeout = 10 * time.Second, 4 * time.Second
	// restartLifetime is the lifetime of the VIPs that an isolated node's agent leaves behind.
	restartLifetime = 10 * time.Second
	// maxPreviousOwners limits the nodes that are asked whether a conflicting MAC address is theirs.
	maxPreviousOwners = 32
	// maxWatchedOwners limits the nodes that a standby probes in every round, beside its subjects.
	maxWatchedOwners = 4
)

// Proxy is the ingress proxy; see proxysync.Syncer.
type Proxy interface {
	Replace()
	Replacing() bool
}

// SetProxy must be called before the Syncer runs.
func (v *VIPs) SetProxy(p Proxy) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.proxy = p
}

// nodeState is what decides how a node holds its VIPs.
type nodeState struct {
	serversLost bool
	isolated    bool // it reaches no other node either, so the fault is probably its own
	stopped     bool // the agent is about to exit
	// restarting has the nodes whose agents restart. It is nil unless this agent does, and expects a successor.
	restarting map[string]bool
}

// lifetime returns how long a VIP may outlive the agent; 0 is for ever. Without an expiry, the kernel of a frozen
// machine would keep replying for the VIP.
//
// Invariant: a VIP expires only if a successor can be named. Otherwise the kernel and the proxy, which
// need no agent, are all that visitors have.
func (s nodeState) lifetime(a assignment) time.Duration {
	switch {
	case a.Lifetime == 0, a.mine && a.Standby == "":
		return 0
	case s.isolated && s.stopped:
		return max(a.Lifetime, restartLifetime)
	case s.isolated:
		return a.Lifetime
	case s.serversLost, s.restarting[a.Standby]: // a bad setting may keep both agents from starting
		return 0
	case s.restarting != nil:
		return max(a.Lifetime, lbstatus.RestartGrace+time.Second)
	case s.stopped: // it would have been handed over
		return 0
	}
	return a.Lifetime
}

// claimLocked tells the keeper what to hold, and how.
func (v *VIPs) claimLocked() {
	if v.all == nil {
		return // it keeps what the previous agent had
	}
	v.keeper.Set(v.claimsLocked())
}

func (v *VIPs) claimsLocked() map[netip.Addr]address.Claim {
	state := nodeState{serversLost: v.cfg.Unacknowledged() > serversLostAfter, isolated: v.isolated, stopped: v.stopped}
	if v.expectsSuccessor {
		state.restarting = v.nodesWith(lbstatus.NodeRestarting)
	}
	claims, held := make(map[netip.Addr]address.Claim, len(v.all)), v.keeper.Held()
	for ip, a := range v.all {
		claim := address.Claim{Mine: a.mine, Lifetime: state.lifetime(a), Handover: a.Handover}
		claim.Expected = v.standsBy(a) && v.suspects[a.owner]
		// Without servers this node may have a successor by now, and must not take the VIP from that.
		if a.mine && a.From != "" && !state.serversLost && !slices.Contains(held, ip) {
			claim.From = slices.Concat(v.members[a.From], v.oldest)
		}
		claims[ip] = claim
	}
	return claims
}

func (v *VIPs) standsBy(a assignment) bool { return !a.mine && a.Standby == v.cfg.NodeName }

func (v *VIPs) watchedOwners() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.watchedOwnersLocked()
}

func (v *VIPs) watchedOwnersLocked() []string {
	var owners []string
	for _, a := range v.all {
		if v.standsBy(a) {
			owners = append(owners, a.owner)
		}
	}
	slices.Sort(owners)
	owners = slices.Compact(owners)
	return owners[:min(len(owners), maxWatchedOwners)]
}

// setSuspects makes a standby expect the VIPs of those nodes at once.
func (v *VIPs) setSuspects(nodes map[string]bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.suspects = nodes
	if v.involved {
		v.claimLocked()
	}
}

// recordMembersLocked keeps the addresses of the VIPs' owners and previous owners, also if their Nodes are
// deleted, and of some other nodes: a previous owner may have failed before it took the VIP from one of those.
func (v *VIPs) recordMembersLocked() {
	members := map[string][]netip.Addr{}
	for _, a := range v.all {
		members[a.owner], members[a.From] = v.members[a.owner], v.members[a.From]
	}
	nodes, _ := v.cfg.Nodes()
	slices.SortFunc(nodes, CompareAge)
	v.members, v.oldest = members, nil
	for i, node := range nodes {
		if _, wanted := members[node.Name]; wanted {
			members[node.Name] = wire.NodeIPs(node)
		}
		if i < maxPreviousOwners && node.Name != v.cfg.NodeName {
			v.oldest = append(v.oldest, wire.NodeIPs(node)...)
		}
	}
}

func (v *VIPs) setIsolated(isolated bool) {
	v.keeper.SetIsolated(isolated)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.isolated = isolated
}

// sync follows the state of the servers. One of them may be frozen together with the owner, so the watches
// of a possible successor go where its heartbeats have gone.
func (v *VIPs) sync(context.Context) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.all) > 0 && v.cfg.Unacknowledged() == 0 {
		v.cfg.FollowServer()
	}
	if v.involved || len(v.keeper.Held()) > 0 {
		if len(v.oldest) == 0 { // the Services may have come before the Nodes
			v.recordMembersLocked()
		}
		v.claimLocked()
	}
}

// handedOver makes the proxy's clients reconnect, and so reach the new owner.
func (v *VIPs) handedOver(ip netip.Addr) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.all[ip].ingress && v.proxy != nil {
		v.proxy.Replace()
	}
}

// HandOver prepares the agent's exit: it has the leader move this node's VIPs, and waits until other nodes
// serve them. Those that no other node takes stay, without a lifetime. It reports whether any has moved.
func (v *VIPs) HandOver(ctx context.Context) (moved bool) {
	v.awaitOtherRestarts(ctx)
	before := len(v.keeper.Held())
	if v.mustWait() || v.hasStandbys() {
		v.cfg.Logger.Info("handing VIPs over to other nodes", "addresses", v.keeper.Held())
		v.announce(context.WithoutCancel(ctx), time.Second, problem.Problem{
			Type: vipstate.ConditionStopping, Cause: "the agent was told to stop, so other nodes get this node's VIPs",
			Remedy: "start the agent again",
		})
	}
	if !v.waitWhile(ctx, handoverTimeout, v.mustWait) {
		v.cfg.Logger.Warn("the handover of VIPs has not finished: this node keeps those that it has",
			"addresses", v.keeper.Held())
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.stopped = true
	v.claimLocked()
	return len(v.keeper.Held()) < before
}

// hasStandbys reports whether VIPs can move, and so could move to this node.
func (v *VIPs) hasStandbys() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return !v.stopped && slices.ContainsFunc(slices.Collect(maps.Values(v.all)), func(a assignment) bool { return a.Standby != "" })
}

// waitWhile reports false if pending still holds after the timeout, or when the servers are lost.
func (v *VIPs) waitWhile(ctx context.Context, timeout time.Duration, pending func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for pending() {
		if v.cfg.Unacknowledged() > electionTimeout || !loop.Sleep(ctx, vipInterval/10) {
			return false
		}
	}
	return true
}

// announce gives the Node a condition, and reports whether the servers have stored it in time.
func (v *VIPs) announce(ctx context.Context, timeout time.Duration, p problem.Problem) bool {
	v.cfg.Problems.Report(p)
	return v.waitWhile(ctx, timeout, func() bool {
		return !v.nodesWith(corev1.NodeConditionType(p.Type))[v.cfg.NodeName]
	})
}

// nodesWith returns the names of the nodes on which a condition is true.
func (v *VIPs) nodesWith(condition corev1.NodeConditionType) map[string]bool {
	names := map[string]bool{}
	nodes, _ := v.cfg.Nodes()
	for _, node := range nodes {
		if wire.NodeCondition(node, condition).Status == corev1.ConditionTrue {
			names[node.Name] = true
		}
	}
	return names
}

// mustWait reports whether this node is still a standby, or has a VIP that another node can take.
func (v *VIPs) mustWait() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.stopped {
		return false
	}
	held := v.keeper.Held()
	for ip, a := range v.all {
		if a.mine && a.Standby != "" || a.Standby == v.cfg.NodeName || !a.mine && a.From != "" && slices.Contains(held, ip) {
			return true
		}
	}
	return v.proxy != nil && v.proxy.Replacing()
}
