package findings

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/findings/internal/workload"
	"github.com/shepherd-project/shepherd/api/wire"
)

// application is a program that fails on a sound node.
type application struct {
	finding *draft
	// site is nil if the finding is about a workload.
	site      *site
	pods      []*corev1.Pod
	workloads []*Workload
	// needs are the Services that its templates, ConfigMaps and Secrets may name. Most do not exist, and one that
	// does not may be a part of a Secret.
	needs []name
	// othersWork says that pods with the same needs have no errors.
	othersWork bool
	// explained says that something that it needs is the cause.
	explained bool
	// casualties are those that it refers to.
	casualties []*casualty
}

func (c *chain) applicationOf(d *draft, pods []*corev1.Pod) *application {
	app := &application{finding: d, pods: pods}
	read := func(s workload.Source) map[string]string { return c.Values(s.Resource, d.Namespace, s.Name) }
	for _, p := range pods {
		w := c.workloads.Of(p)
		if w == nil || slices.Contains(app.workloads, w) {
			continue
		}
		app.workloads = append(app.workloads, w)
		app.needs = append(app.needs, c.workloads.Needs(w)...)
		if c.Values != nil {
			app.needs = append(app.needs, c.workloads.ConfiguredNeeds(w, read)...)
		}
	}
	return app
}

// behindApplication returns the trouble of something that an application refers to, if that is proven to be its cause.
// Of two independent troubles that both fit, neither is proven.
func (c *chain) behindApplication(app *application) (cause *draft) {
	isNone := func(k *casualty) bool { return k == nil || c.end(k.finding) == app.finding }
	app.casualties = slices.DeleteFunc(c.referredBy(app), isNone)
	for _, k := range app.casualties {
		if app.othersWork || !c.proves(k, app) {
			continue
		}
		if cause != nil && c.end(cause) != c.end(k.finding) {
			return nil
		}
		cause = cmp.Or(cause, k.finding)
	}
	app.explained = cause != nil
	return cause
}

// referredBy returns the casualties among an application's claims, members and Services. Some entries are nil.
func (c *chain) referredBy(app *application) (all []*casualty) {
	all = append(all, c.fullClaimOf(app.pods))
	for _, w := range app.workloads {
		if w.Kind == "StatefulSet" && w.Cause != nil {
			all = append(all, c.casualtyOf(w))
		}
	}
	for _, at := range app.needs {
		service := c.service(at.Namespace, at.Name)
		broken := c.ledger.byKey[serviceCheck+":"+subjectOf("services", at.Namespace, at.Name)]
		switch {
		case service == nil:
			all = append(all, c.changedCasualty(c.absentService(at, app)))
		case broken != nil && broken.Status == Failed:
			all = append(all, c.changedCasualty(broken))
		default:
			for _, w := range c.workloadsOf(service) {
				if !slices.Contains(app.workloads, w) {
					all = append(all, c.casualtyOf(w), c.fullClaimOf(c.podsOfWorkload(w)))
				}
			}
		}
	}
	return all
}

// proves decides on a casualty that the application refers to. An application may work without something that it
// names, so one of the losses must fit the errors:
//
//  1. It was not after the first error.
//  2. The application has not outlived it.
//  3. No change could explain the errors too. For a total loss, it is enough that the application has outlived that.
func (c *chain) proves(k *casualty, app *application) bool {
	e := *app.finding.onset
	outlived := func(t time.Time) bool { return !t.IsZero() && e.Worked.Sub(t) > survival }
	hasRecovered := !k.back.IsZero() && e.Worked.Sub(k.back) > dateError
	if hasRecovered || (!k.partial && outlived(k.finding.Since)) {
		return false
	}
	if app.finding.provenBy == k.finding.Key && k.back.IsZero() { // the evidence of its first loss may be gone
		return true
	}
	rival := c.lastRival(app, k)
	unrivalled := rival.Before(earliestTrigger(e))
	if len(k.losses) == 0 {
		return unrivalled || outlived(rival)
	}
	return slices.ContainsFunc(k.losses, func(l loss) bool {
		if e.Began.Before(l.notBefore) || e.Worked.Sub(l.noticed) > survival || rival.After(l.noticed) {
			return false
		}
		return unrivalled || (outlived(rival) && !k.partial && l.noticed.Sub(e.Began) <= statusLag)
	})
}

// earliestTrigger is the time before which a change is too old to have begun a problem.
func earliestTrigger(e workload.Onset) time.Time {
	if e.Worked.IsZero() {
		return e.Began.Add(-aftershock)
	}
	return e.Worked.Add(-workload.ProbeDelay)
}

// fullClaimOf returns a claim of the pods that takes no more writes, or nil. Nothing shows since when it is full.
func (c *chain) fullClaimOf(pods []*corev1.Pod) *casualty {
	for _, p := range pods {
		for _, claim := range claimsOf(p) {
			if full := c.fullClaim(claim); full != nil {
				return &casualty{finding: full}
			}
		}
	}
	return nil
}

func (c *chain) fullClaim(claim name) (full *draft) {
	m := c.measurements()[claim]
	if m.ClaimUsage == nil {
		return nil
	}
	if isFull(m.Space) {
		full = c.failure(claimSpaceCheck + ":" + subjectOfClaim(claim))
	}
	return cmp.Or(c.fullDisk(m.node.object.Name, m.Disk), full)
}

// fullDisk returns the finding about a node's disk if no space is left on it, or else nil.
func (c *chain) fullDisk(node, path string) *draft {
	isIt := func(disk wire.DiskUsage) bool { return disk.Path == path && isFull(disk.Space) }
	if usage := c.Usage[node]; usage.NodeUsage != nil && slices.ContainsFunc(usage.Disks, isIt) {
		return c.found(nodeDiskKey(node, path))
	}
	return nil
}

// absentService takes a name from a template, which may be any word. It makes a finding only if a workload with
// that Service's name has pods that listen, and no Service. In another namespace, that workload must name the Service.
func (c *chain) absentService(at name, namedBy *application) *draft {
	if c.missing(serviceInput, endpointSliceInput) != nil {
		return nil
	}
	w, governed := c.workloads.BehindService(at)
	if w == nil || slices.Contains(namedBy.workloads, w) || (at.Namespace != namedBy.finding.Namespace && !governed) {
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
	d.onset = namedBy.finding.onset
	return d
}
