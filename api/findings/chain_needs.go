package findings

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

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
		case isOwn(k) && (k.Ready == 0 || k.Cause == nil): // only a lost member may explain the errors of the others
		case slices.ContainsFunc(app.onsets, func(e workload.Errors) bool { return k.beganWith(app, e) }):
			return link{cause: k.finding, needed: true}
		case len(app.onsets) == 0 && k.Namespace == app.namespace && k.back.IsZero() && !isOwn(k):
			suspect = cmp.Or(suspect, k.finding)
		}
	}
	if full := c.fullDiskIn(app.namespace); full != nil && !app.released {
		return link{cause: full, needed: true}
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

// fullDiskIn returns the finding about a disk that takes no more writes, and has a claim of the namespace.
func (c *chain) fullDiskIn(namespace string) *draft {
	if c.fullDisks == nil {
		c.fullDisks = map[string]*draft{}
		for _, claim := range c.Claims {
			m := c.measurements()[nameOf(claim)]
			if m.ClaimUsage != nil && c.fullDisks[claim.Namespace] == nil {
				c.fullDisks[claim.Namespace] = c.fullDisk(m.node.object.Name, m.Disk)
			}
		}
	}
	return c.fullDisks[namespace]
}

// fullDisk returns the finding about a node's disk if no space is left on it, or else nil.
func (c *chain) fullDisk(node, path string) *draft {
	const full = 99 // percent
	usage := c.Usage[node]
	if usage.NodeUsage == nil {
		return nil
	}
	for _, disk := range usage.Disks {
		if disk.Path == path && max(percent(disk.Bytes), percent(disk.Inodes)) >= full {
			return c.found(nodeDiskKey(node, path))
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
// that Service's name has pods that listen, and no Service. In another namespace, that workload must name the Service.
func (c *chain) absentService(at name, namedBy *Workload) *draft {
	if c.missing(serviceInput, endpointSliceInput) != nil {
		return nil
	}
	w, governed := c.workloads.BehindService(at)
	if w == nil || workloadKey(w) == workloadKey(namedBy) || (at.Namespace != namedBy.Namespace && !governed) {
		return nil
	}
	unreachable := func(p *corev1.Pod) bool {
		listens := slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool { return len(c.Ports) > 0 })
		return wire.PodActive(p) && (governed || (listens && !c.hasService(p)))
	}
	if !slices.ContainsFunc(c.podsOfWorkload(w), unreachable) {
		return nil
	}
	if known := c.found(serviceCheck + ":" + subjectOf("services", at.Namespace, at.Name)); known != nil {
		return known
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
	wasBack := !k.back.IsZero() && e.Began.After(k.back)
	return !app.released || (!wasBack && !k.keepsMajority() && e.Worked.Sub(k.lastLoss()) <= survival)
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
