package findings

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/findings/internal/workload"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// A machine may have been dead for verdictDelay before its verdict, and for notReadyDelay before it was NotReady.
	verdictDelay  = 10 * time.Second
	notReadyDelay = 90 * time.Second
	// aftershock is how long after a loss an application may take to fail, or to be asked.
	aftershock = 2 * time.Minute
	// survival is how long after a loss a success shows that the application has outlived it.
	survival = 10 * time.Second
	// recoveryTime is how long after a workload's return the errors of its dependents may still be reported.
	recoveryTime = time.Minute
)

// casualty is something that others may need, and that is interrupted or has just returned.
type casualty struct {
	finding *draft
	// losses are the times at which it may have stopped to serve. It is empty if nothing shows that.
	losses []loss
	// back is when it returned, or zero.
	back time.Time
	// partial says that most of its members still serve.
	partial bool
}

// loss has happened after notBefore, and noticed is when the cluster recorded it.
type loss struct{ notBefore, noticed time.Time }

func lossAt(noticed time.Time, delay time.Duration) loss { return loss{noticed.Add(-delay), noticed} }

func keepsData(p *corev1.Pod) bool { return len(wire.PersistentClaims(p)) > 0 }

// changedCasualty dates a finding by the last change of its object. It returns nil for nil.
func (c *chain) changedCasualty(d *draft) *casualty {
	if d == nil {
		return nil
	}
	k := &casualty{finding: d}
	if last := c.lastChangeOf(d); last != nil {
		k.losses = []loss{lossAt(last.Time, dateError)}
	}
	return k
}

// casualtyOf returns nil for a workload whose trouble no other one would feel.
func (c *chain) casualtyOf(w *Workload) *casualty {
	key := workloadKey(w)
	if known, cached := c.casualties[key]; cached || w.Kind == "DaemonSet" || w.Kind == "Job" || w.Kind == "CronJob" {
		return known
	}
	c.casualties[key] = nil
	k := &casualty{}
	switch {
	case w.Desired == 0:
		c.casualties[key] = c.changedCasualty(c.scaledToZero(w))
	case w.Cause == nil:
		k.finding, k.back = c.interruptionOf(w), c.returnOf(w)
	case w.Health == workload.Down, w.Kind == "StatefulSet": // whose pods do not stand in for each other
		k.finding, k.partial = c.found(key), 2*w.Ready > w.Desired
		k.losses = []loss{lossAt(k.finding.Since, verdictDelay)}
	}
	if k.finding == nil {
		return c.casualties[key]
	}
	for _, p := range c.podsOfWorkload(w) {
		if c.isInterrupted(p) && c.downKey(p.Spec.NodeName) == "" {
			k.losses = append(k.losses, lossesOfPod(p)...)
		}
	}
	var first time.Time // no loss is older than the last of its causes
	for cause, i := k.finding, 0; cause != nil && i < longestChain; cause, i = c.found(cause.CausedBy), i+1 {
		if cause.began != (loss{}) {
			k.losses, first = append(k.losses, cause.began), cause.began.notBefore
		}
	}
	for i := range k.losses {
		k.losses[i].notBefore = later(k.losses[i].notBefore, first)
	}
	c.casualties[key] = k
	return k
}

func (c *chain) scaledToZero(w *Workload) *draft {
	scale := "sheepctl scale " + strings.ToLower(w.Kind) + " " + w.Name + " -n " + w.Namespace + " --replicas=1"
	d := c.imply(workloadCheck).aboutObject(w.Resource, w.Namespace, w.Name).
		add(Warning, w.Summary, "give it its pods again, as with `"+scale+"`")
	d.Effect, d.onset = d.Subject+" is down", &workload.Onset{Began: c.clusterTime()}
	if last := c.lastChangeOf(d); last != nil {
		d.onset.Began = last.Time
	}
	return d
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
	created := p.CreationTimestamp.Time
	predecessor := lossAt(created, statusLag)
	if owner := metav1.GetControllerOfNoCopy(p); keepsData(p) || (owner != nil && owner.Kind == "StatefulSet") {
		predecessor = lossAt(created, grace+statusLag) // that one had to end first
	}
	losses := []loss{predecessor}
	add := func(noticed time.Time, delay time.Duration) {
		losses = append(losses, loss{later(noticed.Add(-delay), created), noticed})
	}
	if !wire.PodReady(p) {
		add(readyChange(p), workload.ProbeDelay)
	}
	if p.DeletionTimestamp != nil {
		given := time.Duration(ptr.Deref(p.DeletionGracePeriodSeconds, 0)) * time.Second
		add(p.DeletionTimestamp.Add(-given), statusLag)
	}
	for _, s := range p.Status.ContainerStatuses {
		for _, end := range []*corev1.ContainerStateTerminated{s.State.Terminated, s.LastTerminationState.Terminated} {
			if end != nil {
				add(end.FinishedAt.Time, grace)
			}
		}
	}
	return losses
}

func lossOfNode(n *node) loss {
	switch at, clean := n.shutdown(); {
	case clean:
		return lossAt(at, statusLag)
	case wire.VerdictOf(n.object) != wire.Reachable:
		return lossAt(wire.NodeCondition(n.object, wire.ConditionUnreachable).LastTransitionTime.Time, verdictDelay)
	case n.down:
		return lossAt(n.ready.LastTransitionTime.Time, notReadyDelay)
	}
	return lossAt(n.since, maintenanceTime) // it has returned, and nothing says when it was lost
}
