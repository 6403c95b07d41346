package nodefailure

import (
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

const (
	// recentHeartbeat is the age up to which any heartbeat shows that the node is alive.
	recentHeartbeat = 500 * time.Millisecond
	// transitTime is how long a heartbeat that was sent before a failure may take to be recorded.
	transitTime = time.Second
	// maxAbstention is the silence after which an observer that abstains counts as a vote. Neighbours in
	// the ring fail together when a zone does, and the leader sees more than their observers.
	maxAbstention = 2 * time.Second
	// Above largeCluster nodes, agents take seconds to leave a lost server, so many reports come late.
	largeCluster = 500
	// kubeletPort is checked if a node names no other.
	kubeletPort = 10250
)

// evidence is the sum of the reports, heartbeats and checks.
type evidence struct {
	failed    map[string]bool   // the nodes that deserve a verdict
	absent    map[string]bool   // those of them that may only be slow to boot
	addresses map[string]string // of the nodes that the leader must check
	outage    map[string]bool   // the nodes that are silent in a widespread failure, which the leader has confirmed
}

// weigh sums up the evidence on all nodes.
func weigh(w *plan.World, nodes []*corev1.Node) *evidence {
	e := &evidence{failed: map[string]bool{}, absent: map[string]bool{}, addresses: map[string]string{}}
	if !anySilence(w.Reports) {
		return e
	}
	ring, byName := wire.NewObserverRing(nodes), map[string]*corev1.Node{}
	for _, node := range nodes {
		byName[node.Name] = node
	}
	checks, silent, confirmed := plan.GatheredAs[checkResults](w), map[string]bool{}, 0
	for _, name := range ring.Members() {
		observers := slices.DeleteFunc(ring.Observers(name), func(o string) bool { return wire.VerdictOf(byName[o]) != wire.Reachable })
		t := count(w, name, observers)
		address, ok := addressOf(byName[name])
		if t.suspects == 0 || !ok {
			continue
		}
		e.addresses[name] = address
		responds, checked := checks[name]
		silent[name] = !responds
		if checked && !responds {
			confirmed++
			if t.isMajority(t.votes) {
				e.failed[name] = true
				e.absent[name] = !t.isMajority(t.votes - t.absences)
			}
		}
	}
	if halfIsSilent(w, ring, silent, timedOut(w, nodes)) {
		clear(e.failed)
		if confirmed > 1 {
			e.outage = silent
		}
	}
	return e
}

func isSilence(r wire.ProbeResult) bool {
	return r.State == wire.ProbeSuspect || r.State == wire.ProbeFailed || isAbsence(r)
}

// isAbsence reports whether the node has not replied since the observer started, although it would if it
// served pods. An observer gives no time of silence where a firewall may be the cause.
func isAbsence(r wire.ProbeResult) bool { return r.State == wire.ProbeUnknown && r.Silence > 0 }

func anySilence(reports map[string]wire.ProbeReport) bool {
	for _, report := range reports {
		if slices.ContainsFunc(report.Results, isSilence) {
			return true
		}
	}
	return false
}

// timedOut counts the nodes that have just become NotReady without a verdict. Nodes that are lost
// together leave the ring one by one, and the last ones must not look like a small loss.
func timedOut(w *plan.World, nodes []*corev1.Node) (n int) {
	for _, node := range nodes {
		if wire.VerdictOf(node) == wire.Reachable && slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status == corev1.ConditionUnknown && w.Elapsed(c.LastTransitionTime.Time).Abs() < w.Config.NodeMonitorGrace
		}) {
			n++
		}
	}
	return n
}

// tally is what a node's observers say about it. Each number is a part of the one before it.
type tally struct {
	voters   int // the observers that can tell whether the node works
	suspects int // those that report it as silent
	votes    int // those that vote against it
	absences int // those that have never heard it
}

func (t tally) isMajority(votes int) bool { return 2*votes > t.voters }

// count sums up the reports on one node. If its agent has been heard in spite of a report, the path between the
// two is broken. That observer would not notice the node's failure, so it counts neither against the node nor for it.
func count(w *plan.World, node string, observers []string) tally {
	t := tally{voters: len(observers)}
	age, heard := w.Ages[node]
	own, reports := w.Reports[node]
	for _, observer := range observers {
		report := w.Reports[observer]
		i := slices.IndexFunc(report.Results, func(r wire.ProbeResult) bool { return r.Node == node })
		if i < 0 || !isSilence(report.Results[i]) {
			continue
		}
		silence := report.Results[i].Silence + report.Age
		// Both ends of a broken link report it.
		reportsBack := reports && own.Age < silence && slices.ContainsFunc(own.Results, func(r wire.ProbeResult) bool {
			return r.Node == observer && isSilence(r)
		})
		heardSince := heard && age < silence-transitTime
		if reportsBack || heardSince {
			t.voters--
			continue
		}
		t.suspects++
		switch {
		case heard && age < recentHeartbeat:
		case isAbsence(report.Results[i]):
			t.votes++
			t.absences++
		case report.Results[i].State == wire.ProbeFailed || silence > maxAbstention:
			t.votes++
		}
	}
	return t
}

// halfIsSilent reports whether two or more nodes are silent, and they are at least half of all. Nobody
// can report a node whose observers are all silent, so it counts too unless it sends reports itself.
func halfIsSilent(w *plan.World, ring *wire.ObserverRing, silent map[string]bool, timedOut int) bool {
	members, n := ring.Members(), timedOut
	for _, name := range slices.Concat(members, members) { // twice, because such a run may wrap around
		_, reports := w.Reports[name]
		if _, known := silent[name]; !known && !reports && !slices.ContainsFunc(ring.Observers(name), func(o string) bool { return !silent[o] }) {
			silent[name] = true
		}
	}
	for _, is := range silent {
		if is {
			n++
		}
	}
	all := len(members) + timedOut
	return n > 1 && 2*n >= all || all > largeCluster && 5*n >= 2*all
}

// addressOf returns the address of the node's kubelet port. Nothing has to listen there.
func addressOf(node *corev1.Node) (string, bool) {
	port := uint16(node.Status.DaemonEndpoints.KubeletEndpoint.Port)
	if port == 0 {
		port = kubeletPort
	}
	for _, a := range wire.AddressesOf(node) {
		if ip, err := netip.ParseAddr(a.Address); err == nil && a.Type == corev1.NodeInternalIP {
			return netip.AddrPortFrom(ip, port).String(), true
		}
	}
	return "", false
}
