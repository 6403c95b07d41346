// Package nodefailure judges whether a node works, long before it is NotReady, and writes that into the Node.
// Everything else reads the result through wire.HealthOf. It is no proof that a pod has stopped.
//
// One controller decides within a second that a node's machine is unreachable. Endpoints, VIPs, the scheduler
// and ReplicaSets act on that verdict. The other one (silence.go) finds the agents that are frozen or silent
// while their machines respond.
//
// A verdict needs three things (evidence.go): a majority of the node's observers reports it, its agent
// has not been heard since, and the leader cannot connect to it either (check.go). If half of the nodes
// are silent, the fault is likely elsewhere, and nothing changes. Only the node's agent ends a verdict:
// a kernel that responds again may have rebooted, and then its pods do not run.
package nodefailure

import (
	"context"
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

const (
	// lostAfter is how long a node must have failed without a break before it is Lost. A node that
	// keeps flapping is Lost after flapWindow, because it serves nobody either.
	lostAfter = 3 * time.Second
	// bootTime replaces lostAfter for a node that its observers have never heard. After a power cut,
	// machines boot at different speeds.
	bootTime = 18 * time.Second
	// An agent whose node has a verdict sends a heartbeat each second. It is back while the last one is
	// younger than heartbeatGap.
	heartbeatGap = 2 * time.Second
	// hold is how long the agent must be back before the verdict ends. It grows fourfold each time that
	// the node fails within flapWindow of its return, up to maxHold.
	hold, maxHold, flapWindow = 2 * time.Second, 2 * time.Minute, 30 * time.Second
	// returnTime is how long the nodes of a widespread failure may take to follow the first one back. Each
	// has to be found by ARP again, which asks once a second.
	returnTime = 3 * time.Second
	// busyPoll and idlePoll are the times between passes while a verdict may change soon, or only exists.
	busyPoll, idlePoll = 100 * time.Millisecond, time.Second
)

// Source is what this server knows about the agents' reports and heartbeats; consensus.Node is one.
type Source interface {
	ProbeReports() map[string]wire.ProbeReport
	ProbeReportsChanged() <-chan struct{}
	LocalAges() map[string]time.Duration
}

// controller holds the state of one term.
type controller struct {
	source  Source
	checker *checker
	history map[string]*history
	suspect map[string]string        // the addresses to check, by node
	outage  map[string]time.Duration // when each node was last part of a widespread failure
}

// history is what this term has seen of a node with a verdict. Its times count from the term's start.
type history struct {
	judged, back, cleared time.Duration // back and cleared are 0 until then
	notFailed             time.Duration // the last pass in which its failure was not established
	flaps                 int
}

// Controller returns the verdict controller. Without a source it only ends verdicts.
func Controller(c *config.Config, source Source, ask AskFunc) plan.Controller {
	return newController(c, source, newChecker(dial, ask))
}

func newController(c *config.Config, source Source, checker *checker) plan.Controller {
	st := &controller{source: source, checker: checker, history: map[string]*history{}, outage: map[string]time.Duration{}}
	out := plan.Controller{Name: "node verdict", Period: c.NodePeriod, Kinds: []string{}, SkipAdmission: true, Plan: st.plan}
	if source != nil {
		out.Gather = st.gather
		out.Background = func(ctx context.Context, kick func()) { st.checker.run(ctx, source.ProbeReportsChanged(), kick) }
	}
	return out
}

func (st *controller) gather(_ context.Context, w *plan.World) {
	w.Reports, w.Ages = st.source.ProbeReports(), st.source.LocalAges()
	w.Gathered = st.checker.exchange(st.suspect)
}

func (st *controller) plan(w *plan.World) (*plan.Plan, error) {
	p, nodes, now := &plan.Plan{}, w.AllNodes(), w.Now.Sub(w.TermStart)
	enabled := st.source != nil && !w.Config.DisableEarlyFailover
	e, before := &evidence{}, st.suspect
	if enabled {
		e = weigh(w, nodes)
		st.awaitReturns(e, now)
	}
	if st.suspect = e.addresses; !maps.Equal(before, st.suspect) {
		p.RequeueAfter(plan.MinWait) // the next pass starts the checks
	} else if len(st.suspect) > 0 {
		p.RequeueAfter(busyPoll)
	}
	old := st.history
	st.history = map[string]*history{}
	for _, node := range nodes {
		current, h := wire.VerdictOf(node), old[node.Name]
		next := wire.Reachable
		switch {
		case node.DeletionTimestamp != nil:
			continue
		case !enabled:
		case current != wire.Reachable:
			if h == nil { // an earlier leader has judged it
				h = &history{judged: now, notFailed: now}
			}
			next = h.review(w, p, node, e)
		case e.failed[node.Name]:
			h, next = h.again(now), wire.Unreachable
		case h != nil && h.cleared == 0:
			h.cleared = now
		case h != nil && now-h.cleared > flapWindow:
			h = nil
		}
		if h != nil {
			st.history[node.Name] = h
		}
		if next != current {
			p.Add(write(w, node, next))
			p.RequeueAfter(busyPoll)
		}
	}
	return p, w.Err
}

// awaitReturns keeps the last nodes to return from a widespread failure from looking like a small loss.
func (st *controller) awaitReturns(e *evidence, now time.Duration) {
	for name, silent := range e.outage {
		if silent {
			st.outage[name] = now
		}
	}
	maps.DeleteFunc(st.outage, func(_ string, last time.Duration) bool { return now-last >= returnTime })
	for name := range st.outage {
		delete(e.failed, name)
	}
}

// again returns the history of a node that is about to be judged. h may be nil.
func (h *history) again(now time.Duration) *history {
	next := &history{judged: now, notFailed: now}
	if h != nil {
		if next.flaps = h.flaps; h.back > 0 && (h.cleared == 0 || now-h.cleared <= flapWindow) {
			next.flaps = min(h.flaps+1, 3)
		}
	}
	return next
}

// review returns the next verdict on a node that has one.
func (h *history) review(w *plan.World, p *plan.Plan, node *corev1.Node, e *evidence) wire.Verdict {
	now, verdict, failed := w.Now.Sub(w.TermStart), wire.VerdictOf(node), e.failed[node.Name]
	if !failed {
		h.notFailed = now
	}
	gap := heartbeatGap
	if !nodefeature.SupportedAgent(node) {
		gap = w.Config.NodeMonitorGrace // it may keep its usual interval
	}
	if age, heard := w.Ages[node.Name]; heard && age < gap && now-age > h.judged && !failed {
		p.RequeueAfter(busyPoll)
		if h.back == 0 {
			h.back = now
		}
		wait := min(hold<<(2*h.flaps), maxHold)
		if nodeutil.ReadyStatus(node) != corev1.ConditionTrue {
			wait = maxHold // it is still starting, and the status of its pods may be old
		}
		if now-age-h.back >= wait {
			return wire.Reachable
		}
		return verdict
	}
	h.back = 0
	p.RequeueAfter(idlePoll)
	timeout := lostAfter
	if e.absent[node.Name] {
		timeout = bootTime
	}
	if (now-h.notFailed >= timeout || failed && now-h.judged >= flapWindow) && replacesEarly(w.Config) {
		return wire.Lost
	}
	return verdict
}

// replacesEarly is false in a cluster that has asked to wait longer for its nodes than the default.
func replacesEarly(c *config.Config) bool {
	d := config.Default()
	return c.NodeMonitorGrace <= d.NodeMonitorGrace && c.EvictionGrace <= d.EvictionGrace
}

func write(w *plan.World, node *corev1.Node, v wire.Verdict) *plan.Change {
	updated := node.DeepCopy()
	wire.SetVerdict(updated, v, w.Now)
	c := (&plan.Change{}).IfLive(node).Update(node, updated)
	message := map[wire.Verdict]string{
		wire.Unreachable: "Node %s does not respond to other nodes or to the leader: its endpoints and VIPs move",
		wire.Lost:        "Node %s still does not respond: its stateless pods get replacements",
		wire.Reachable:   "Node %s is used again",
	}[v]
	w.RecordEvent(c, node, plan.Event{Source: "node-controller", Reason: "Node" + string(v), Message: fmt.Sprintf(message, node.Name), Warning: v != wire.Reachable})
	return c
}
