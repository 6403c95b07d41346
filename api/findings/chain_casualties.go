package findings

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/findings/internal/workload"
	"github.com/shepherd-project/shepherd/api/wire"
)

// casualty is a workload that others may need, and that is interrupted or has just returned.
type casualty struct {
	*Workload
	finding *draft
	// losses are the times at which it may have stopped to serve.
	losses []loss
	// back is when it returned, or zero.
	back time.Time
}

// loss has happened after notBefore, and noticed is when the cluster recorded it.
type loss struct{ notBefore, noticed time.Time }

func lossAt(noticed time.Time, delay time.Duration) loss { return loss{noticed.Add(-delay), noticed} }

// casualties are all those of the cluster.
type casualties struct {
	byKey       map[string]*casualty
	byNamespace map[string][]*casualty // those that count by time in their own namespace
	byPlatform  []*casualty            // those that count by time everywhere
}

// allCasualties needs the direct links of all findings.
func (c *chain) allCasualties() *casualties {
	if c.casualties != nil {
		return c.casualties
	}
	all := &casualties{byKey: map[string]*casualty{}, byNamespace: map[string][]*casualty{}}
	c.casualties = all
	for i := range c.workloads.Workloads {
		k := c.casualtyOf(&c.workloads.Workloads[i])
		if k == nil {
			continue
		}
		all.byKey[k.finding.Key] = k
		end := c.end(k.finding)
		byVolume := end.Resource == claimResource && end.Status == Failed
		byPlatform := end.Namespace == "" || end.Check == operationCheck || byVolume
		if byPlatform && len(all.byPlatform) < maxCandidates {
			all.byPlatform = append(all.byPlatform, k)
		}
		if byPlatform || slices.ContainsFunc(c.podsOfWorkload(k.Workload), keepsData) {
			all.byNamespace[k.Namespace] = append(all.byNamespace[k.Namespace], k)
		}
	}
	return all
}

func keepsData(p *corev1.Pod) bool { return len(wire.PersistentClaims(p)) > 0 }

// casualtyOf returns nil for a workload whose trouble no other one would feel.
func (c *chain) casualtyOf(w *Workload) *casualty {
	if w.Kind == "DaemonSet" || w.Kind == "Job" || w.Kind == "CronJob" {
		return nil
	}
	k := &casualty{Workload: w}
	switch {
	case w.Cause == nil:
		k.finding = c.interruptionOf(w)
		k.back = c.returnOf(w)
	case w.Health == workload.Down, w.Kind == "StatefulSet": // whose pods do not stand in for each other
		k.finding = c.found(workloadKey(w))
	}
	if k.finding == nil {
		return nil
	}
	for _, p := range c.podsOfWorkload(w) {
		if c.isInterrupted(p) {
			k.losses = append(k.losses, lossesOfPod(p)...)
		}
	}
	for cause, n := k.finding, 0; cause != nil && n < longestChain; cause, n = c.found(cause.CausedBy), n+1 {
		if lost, isNode := cause.clue.(*node); isNode {
			k.losses = append(k.losses, lossesOfNode(lost)...)
		}
	}
	return k
}

// isInterrupted reports whether a pod does not serve, or has only just begun to.
func (c *chain) isInterrupted(p *corev1.Pod) bool {
	return !c.serves(p) || c.since(readyChange(p)) < recoveryTime
}

func (c *chain) serves(p *corev1.Pod) bool {
	n := c.nodeByName[p.Spec.NodeName]
	return wire.PodActive(p) && wire.PodReady(p) && (n == nil || !n.down || !n.hasLostPods())
}

func readyChange(p *corev1.Pod) time.Time {
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodReady {
			return c.LastTransitionTime.Time
		}
	}
	return time.Time{}
}

// returnOf returns when the last pod of a workload became ready, or zero if one is not ready.
func (c *chain) returnOf(w *Workload) (back time.Time) {
	if w.Health != workload.Healthy {
		return back
	}
	for _, p := range c.podsOfWorkload(w) {
		if c.serves(p) {
			back = later(back, readyChange(p))
		}
	}
	return back
}

// interruptionOf makes the finding of a workload that has no fault, but is without most of its pods or has just got
// them back. It returns nil for any other workload.
func (c *chain) interruptionOf(w *Workload) *draft {
	if known := c.found(workloadKey(w)); known != nil || w.Desired == 0 {
		return known
	}
	var interrupted []*corev1.Pod
	steady := 0
	for _, p := range c.podsOfWorkload(w) {
		if !c.isInterrupted(p) {
			steady++
		} else if !wire.PodFinished(p) {
			interrupted = append(interrupted, p)
		}
	}
	returned := w.Health == workload.Healthy
	if 2*steady > w.Desired {
		return nil
	}
	message := w.Summary + ": it is starting"
	if returned {
		message = "it has just started"
	}
	remedy := "wait for a minute. If the errors last, look at it with `sheepctl describe " +
		strings.ToLower(w.Kind) + " " + w.Name + " -n " + w.Namespace + "`"
	about := c.imply(workloadCheck).aboutObject(w.Resource, w.Namespace, w.Name)
	var l link
	scratch := new(draft)
	for _, p := range interrupted {
		if l.cause == nil && !c.serves(p) {
			l = c.behindPod(scratch, p)
		}
		if l.cause == nil {
			l = link{cause: c.behindStart(p)}
		}
	}
	// The pods of a rollout are new too, but their predecessors have served until they were ready.
	if returned && l.cause == nil && !slices.ContainsFunc(interrupted, wasRestarted) {
		return nil
	}
	d := about.add(Warning, message, remedy)
	d.Effect = d.Subject + " is interrupted"
	c.attach(d, l)
	return d
}

// wasRestarted reports whether a pod cannot have had a predecessor that served until the pod was ready.
func wasRestarted(p *corev1.Pod) bool {
	restarted := func(s corev1.ContainerStatus) bool { return s.RestartCount > 0 }
	return keepsData(p) || slices.ContainsFunc(p.Status.ContainerStatuses, restarted)
}

// lossesOfPod includes the end of its previous run, because the errors of one outage may last into the next.
func lossesOfPod(p *corev1.Pod) []loss {
	grace := time.Duration(ptr.Deref(p.Spec.TerminationGracePeriodSeconds, 30)) * time.Second
	losses := []loss{lossAt(p.CreationTimestamp.Time, grace+probeDelay)} // that of its predecessor
	if !wire.PodReady(p) {
		losses = append(losses, lossAt(readyChange(p), probeDelay))
	}
	if p.DeletionTimestamp != nil {
		given := time.Duration(ptr.Deref(p.DeletionGracePeriodSeconds, 0)) * time.Second
		losses = append(losses, lossAt(p.DeletionTimestamp.Add(-given), probeDelay))
	}
	for _, s := range p.Status.ContainerStatuses {
		for _, end := range []*corev1.ContainerStateTerminated{s.State.Terminated, s.LastTerminationState.Terminated} {
			if end != nil {
				losses = append(losses, lossAt(end.FinishedAt.Time, grace+probeDelay))
			}
		}
	}
	return losses
}

func lossesOfNode(n *node) []loss {
	switch at, clean := n.shutdown(); {
	case clean:
		return []loss{lossAt(at, survival)}
	case wire.VerdictOf(n.object) != wire.Reachable:
		return []loss{lossAt(wire.NodeCondition(n.object, wire.ConditionUnreachable).LastTransitionTime.Time, verdictDelay)}
	case n.down:
		return []loss{lossAt(n.ready.LastTransitionTime.Time, notReadyDelay)}
	}
	return []loss{lossAt(n.since, maintenanceTime)} // it has returned, and nothing says when it was lost
}
