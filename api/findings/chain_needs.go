package findings

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/findings/internal/workload"
	"github.com/shepherd-project/shepherd/api/wire"
)

// No object says which application needs which database. There are two kinds of evidence:
//
//   - The application's template names the database's Service, and the application has not outlived its loss.
//   - The application began to fail when the database was lost. That counts in the same namespace if the database
//     has a claim, and in every namespace if a machine, a volume or an operation has caused the loss. So no tenant
//     can hide the failures of another one behind its own.

const (
	// A machine may have been dead for verdictDelay before its verdict, and for notReadyDelay before it was NotReady.
	verdictDelay  = 30 * time.Second
	notReadyDelay = 90 * time.Second
	// probeDelay is how long a pod may have failed before its status shows that.
	probeDelay = 30 * time.Second
	// aftershock is how long after the loss an application may take to fail, or to be asked.
	aftershock = 2 * time.Minute
	// survival is how long after the loss a success shows that the application has outlived it.
	survival = 10 * time.Second
	// recoveryTime is how long after a workload's return the errors of its dependents may still be reported.
	recoveryTime = time.Minute
	// maxCandidates limits the workloads that one failure is compared with by time.
	maxCandidates = 100
)

// dependent is an application that fails on a sound node.
type dependent struct {
	namespace string
	workloads []*Workload
	// onsets is empty if the beginning of the failure is not known.
	onsets []workload.Errors
	// released says that a release could explain the failure too.
	released bool
}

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

func (c *chain) neededCause(d *draft) link {
	switch clue := d.clue.(type) {
	case siteErrors:
		return c.behindErrors(d, clue)
	case *Workload:
		return c.behindProgram(d, clue)
	}
	return link{}
}

// behindProgram is for a workload whose program crashes, is not ready, or has failed its run.
func (c *chain) behindProgram(d *draft, w *Workload) (l link) {
	if since, may := workload.MayDepend(w.Cause); may {
		app := dependent{namespace: w.Namespace, workloads: []*Workload{w}}
		if !since.IsZero() {
			app.onsets = []workload.Errors{{Began: since, Worked: since}}
		}
		l = c.behindDependent(app)
	}
	if l.cause == nil && workload.Undo(w.Cause) != "" {
		d.Release = d.Subject
	}
	return l
}

// behindDependent tries the names before the times.
func (c *chain) behindDependent(app dependent) link {
	for _, w := range app.workloads {
		if cause := c.behindNames(app, w); cause != nil {
			return link{cause: cause, needed: true}
		}
	}
	isOwn := func(k *casualty) bool {
		return slices.ContainsFunc(app.workloads, func(w *Workload) bool { return workloadKey(w) == k.finding.Key })
	}
	all := c.allCasualties()
	near := all.byNamespace[app.namespace]
	var suspect *draft
	for _, k := range slices.Concat(near[:min(len(near), maxCandidates)], all.byPlatform) {
		switch {
		case isOwn(k) && k.Ready == 0:
		case slices.ContainsFunc(app.onsets, func(e workload.Errors) bool { return k.beganWith(app, e) }):
			return link{cause: k.finding, needed: true}
		case len(app.onsets) == 0 && k.Namespace == app.namespace && k.back.IsZero() && !isOwn(k):
			suspect = cmp.Or(suspect, k.finding)
		}
	}
	if suspect != nil {
		return link{cause: suspect, needed: true, suspect: true}
	}
	return link{}
}

// behindNames returns the trouble of a workload's own claims, or of a Service that its template names.
func (c *chain) behindNames(app dependent, w *Workload) *draft {
	if full := c.fullClaimOfWorkload(w); full != nil && !app.released {
		return full
	}
	for _, at := range c.workloads.Needs(w) {
		service := c.service(at.Namespace, at.Name)
		if service == nil || len(service.Spec.Selector) == 0 {
			if absent := c.absentService(at, w); service == nil && absent != nil && !app.released {
				return absent
			}
			continue
		}
		if mistyped := c.failure(serviceCheck + ":" + subjectOf("services", at.Namespace, at.Name)); mistyped != nil {
			return mistyped
		}
		for _, needed := range c.workloadsOf(service) {
			if workloadKey(needed) == workloadKey(w) {
				continue
			}
			if k := c.allCasualties().byKey[workloadKey(needed)]; k != nil && k.mayExplain(app) {
				return k.finding
			}
			if full := c.fullClaimOfWorkload(needed); full != nil && !app.released {
				return full
			}
		}
	}
	return nil
}

func (c *chain) fullClaimOfWorkload(w *Workload) *draft {
	for _, p := range c.podsOfWorkload(w) {
		if full := c.fullClaimOf(p); full != nil {
			return full
		}
	}
	return nil
}

// absentService takes a name from a template, which may be any word. It makes a finding only if a workload with
// that Service's name has pods that listen, and no Service.
func (c *chain) absentService(at name, namedBy *Workload) *draft {
	key := serviceCheck + ":" + subjectOf("services", at.Namespace, at.Name)
	if known := c.found(key); known != nil || c.missing(serviceInput, endpointSliceInput) != nil {
		return known
	}
	w, governed := c.workloads.BehindService(at)
	if w == nil || workloadKey(w) == workloadKey(namedBy) {
		return nil
	}
	unreachable := func(p *corev1.Pod) bool {
		listens := slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool { return len(c.Ports) > 0 })
		return wire.PodActive(p) && (governed || (listens && !c.hasService(p)))
	}
	if !slices.ContainsFunc(c.podsOfWorkload(w), unreachable) {
		return nil
	}
	message := "it does not exist, although an application names it, and " + subjectOfWorkload(w) + " has pods for it"
	d := c.imply(serviceCheck).aboutObject("services", at.Namespace, at.Name).
		add(Failed, message, "create the Service "+at.Name+" again from its manifest, or correct the name in that application")
	d.Rank, d.Effect = rankDown, "connections to "+d.Subject+" fail"
	return d
}

// beganWith reports whether errors began with one of the losses. In the casualty's own namespace it is enough
// that no request has succeeded since.
func (k *casualty) beganWith(app dependent, e workload.Errors) bool {
	late := e.Began
	if app.namespace == k.Namespace {
		late = e.Worked
	}
	return k.outweighsRelease(app, e) && !k.returnedBefore(e) && slices.ContainsFunc(k.losses, func(l loss) bool {
		return !e.Began.Before(l.notBefore) && late.Sub(l.noticed) <= aftershock
	})
}

// mayExplain is for a casualty that the application names. Then only evidence against the link counts.
func (k *casualty) mayExplain(app dependent) bool {
	if len(app.onsets) == 0 {
		return !k.keepsMajority()
	}
	return slices.ContainsFunc(app.onsets, func(e workload.Errors) bool {
		if app.released || k.keepsMajority() {
			near := app
			near.namespace = k.Namespace
			return k.beganWith(near, e)
		}
		longBefore := !k.back.IsZero() && k.back.Sub(e.Began) > maintenanceTime && !k.beganWith(app, e)
		outlived := e.Worked.Sub(k.lastLoss()) > aftershock
		return !longBefore && !outlived && !k.returnedBefore(e)
	})
}

// outweighsRelease is false if the application has a new release, and has worked without the casualty.
func (k *casualty) outweighsRelease(app dependent, e workload.Errors) bool {
	return !app.released || (!k.keepsMajority() && e.Worked.Sub(k.lastLoss()) <= survival)
}

// returnedBefore reports whether the application has worked since the casualty's return.
func (k *casualty) returnedBefore(e workload.Errors) bool {
	return !k.back.IsZero() && e.Worked.Sub(k.back) > survival
}

func (k *casualty) keepsMajority() bool { return k.back.IsZero() && 2*k.Ready > k.Desired }

func (k *casualty) lastLoss() (last time.Time) {
	for _, l := range k.losses {
		last = later(last, l.noticed)
	}
	return last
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
		byPlatform := end.Namespace == "" || end.Check == operationCheck || (end.Resource == claimResource && end.Status == Failed)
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
