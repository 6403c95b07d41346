package nodelifecycle

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
)

// annotationOutage on a Node is the last period in which it was not ready, as FROM/TO in
// cluster time. It is stored so that the next leader computes the same grace periods.
const annotationOutage = "shepherd.io/last-outage"

// outage is a period in which a node was not ready.
type outage struct{ from, to time.Time }

// grace says from when the pods of a node that is not ready count their eviction grace period
// or tolerationSeconds.
type grace struct {
	start     time.Time
	suspended bool   // it does not run at all
	why       string // it did not start with the taint
}

func (g *grace) postpone(start time.Time, why string) {
	if start.After(g.start) {
		g.start, g.why = start, why
	}
}

// isReadinessTaint reports whether the taint follows from the Ready condition.
func isReadinessTaint(t *corev1.Taint) bool {
	return t.Key == corev1.TaintNodeUnreachable || t.Key == corev1.TaintNodeNotReady
}

// lostAt returns when the node was tainted for not being ready.
func (n *pass) lostAt(node *corev1.Node) (time.Time, bool) {
	for _, t := range node.Spec.Taints {
		if isReadinessTaint(&t) && t.Effect == corev1.TaintEffectNoExecute && t.TimeAdded != nil {
			return n.AdjustTime(t.TimeAdded.Time), true
		}
	}
	return time.Time{}, false
}

// recordOutage annotates a node that is ready again, before its taints are removed.
func (n *pass) recordOutage(node *corev1.Node) {
	if from, tainted := n.lostAt(node); tainted && nodeutil.ReadyStatus(node) == corev1.ConditionTrue {
		metav1.SetMetaDataAnnotation(&node.ObjectMeta, annotationOutage, from.UTC().Format(time.RFC3339)+"/"+n.Now.UTC().Format(time.RFC3339))
	}
}

// lastOutage is that of a ready node. It is zero if none is recorded, or the record is invalid.
func (n *pass) lastOutage(node *corev1.Node) outage {
	if from, tainted := n.lostAt(node); tainted {
		return outage{from, n.Now}
	}
	first, second, _ := strings.Cut(node.Annotations[annotationOutage], "/")
	from, errFrom := time.Parse(time.RFC3339, first)
	to, errTo := time.Parse(time.RFC3339, second)
	from, to = n.AdjustTime(from), n.AdjustTime(to)
	if errFrom != nil || errTo != nil || to.Sub(n.Now) > n.Config.NodeMonitorGrace {
		return outage{}
	}
	return outage{from, to}
}

// readyNodes summarises the nodes that are ready and send heartbeats.
type readyNodes struct {
	outages []outage      // one for each
	since   time.Time     // from when one of them has been ready without a break
	age     time.Duration // of the newest heartbeat
}

// graces returns the grace of each node that is tainted for not being ready.
func (n *pass) graces(nodes []*corev1.Node) map[string]*grace {
	ready := readyNodes{since: n.Now, age: n.Config.NodeMonitorGrace}
	var lost []*corev1.Node
	for _, node := range nodes {
		_, tainted := n.lostAt(node)
		switch {
		case node.DeletionTimestamp != nil:
		case nodeutil.ReadyStatus(node) != corev1.ConditionTrue:
			if tainted {
				lost = append(lost, node)
			}
		case n.Ages != nil && n.NodeAge(node) < n.Config.NodeMonitorGrace: // a wider timeout does not prove that it is ready
			o := n.lastOutage(node)
			ready.outages, ready.age = append(ready.outages, o), min(ready.age, n.NodeAge(node))
			if since := cmp.Or(o.to, n.AdjustTime(node.CreationTimestamp.Time)); since.Before(ready.since) {
				ready.since = since
			}
		}
	}
	graces := map[string]*grace{}
	for _, node := range lost {
		graces[node.Name] = n.graceOf(node, &ready)
	}
	if 2*len(lost) > len(nodes) {
		n.stagger(lost, graces)
	}
	return graces
}

// graceOf restarts a node's grace at each sign that its outage is ending. Such a sign counts
// like a heartbeat of the node itself: its agent needs time to boot or to reconnect.
func (n *pass) graceOf(node *corev1.Node, ready *readyNodes) *grace {
	timeout := n.Config.NodeMonitorGrace
	lost, _ := n.lostAt(node)
	g := &grace{start: lost.Add(-time.Second)} // TimeAdded is rounded up
	unreachable := nodeutil.ReadyStatus(node) == corev1.ConditionUnknown
	// A node whose heartbeats stopped at about the same time is Ready for some seconds more.
	if len(ready.outages) == 0 || unreachable && n.NodeAge(node)-ready.age < timeout/2 {
		g.suspended, g.why = true, "no node is known to be ready"
		return g
	}
	if unreachable {
		timedOut := n.Now.Add(timeout - n.NodeAge(node))
		g.postpone(timedOut, "the node sent a heartbeat again, or a server restarted")
		if timedOut.Before(n.TermStart) && !lost.Before(n.TermStart) {
			g.postpone(n.TermStart.Add(timeout), "the node was lost while the servers had no leader")
		}
	}
	g.postpone(ready.since.Add(timeout), "no node was ready until recently")
	for _, o := range ready.outages {
		// Later outages do not count: a flapping node would delay this one's eviction forever.
		if o.from.Before(lost.Add(timeout)) {
			g.postpone(o.to.Add(timeout), "other lost nodes are returning")
		}
	}
	return g
}

// stagger evicts lost nodes one at a time. When most nodes are lost, a common cause is likely, and
// the rest could not run all the pods.
func (n *pass) stagger(lost []*corev1.Node, graces map[string]*grace) {
	slices.SortStableFunc(lost, func(a, b *corev1.Node) int {
		lostA, _ := n.lostAt(a)
		lostB, _ := n.lostAt(b)
		// Ages jitter from pass to pass, and the order must not. Long dead nodes are empty.
		startA, startB := graces[a.Name].start.Truncate(time.Second), graces[b.Name].start.Truncate(time.Second)
		return cmp.Or(startA.Compare(startB), lostB.Compare(lostA))
	})
	var next time.Time
	for _, node := range lost {
		if g := graces[node.Name]; !g.suspended {
			g.postpone(next, "most nodes are lost, so they are evicted one at a time")
			next = g.start.Add(n.Config.NodeMonitorGrace + n.Config.EvictionGrace)
		}
	}
}
