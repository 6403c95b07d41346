package findings

import (
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/findings/internal/workload"
)

// A suspect is what only the timing suggests. It hides no finding, and gives no other finding its remedy.

const (
	maxSuspects = 3
	// maxCandidates limits the casualties of one namespace, and of the machines, that a failure is compared with.
	maxCandidates = 100
)

// investigate gives a failure its leads, unless a machine or an operation is the proven cause.
func (c *chain) investigate(d *draft) {
	end := c.end(d)
	if d.onset == nil || end.onset == nil || d.Leads != nil {
		return
	}
	if end != d {
		c.investigate(end)
		if d.Check == siteCheck {
			d.Leads = end.Leads
		}
		return
	}
	app := c.links[d].app
	leads := c.listChanges(d, app)
	leads.CauseUnknown = app != nil || (d.workload != nil && d.nature() == workload.Stalled)
	if app != nil && len(app.pods) > 0 {
		leads.Suspects = c.suspectsOf(app, leads.LastChange())
	}
	// A set is meant to survive the loss of a minority.
	onlyMembers := app != nil && len(app.casualties) == 1 && app.casualties[0].partial
	contested := len(leads.Suspects) > 0 && !onlyMembers
	if w := c.suspectRelease(d, app, contested); w != nil {
		subject := subjectOfWorkload(w)
		if !contested && !c.hasRival(d, w, leads.Changes) {
			d.Release = subject
		}
		if leads.CauseUnknown {
			const why = "its latest release came shortly before"
			release := Lead{Subject: subject, Resource: w.Resource, Namespace: w.Namespace, Message: why}
			leads.Suspects = append(leads.Suspects, release)
		}
	}
	if leads.CauseUnknown || len(leads.Changes)+len(leads.LaterChanges) > 0 {
		d.Leads = leads
	}
}

// suspectsOf returns the casualties that an application refers to, or else others that were lost at its onset.
func (c *chain) suspectsOf(app *application, lastChange time.Time) []Lead {
	e := *app.finding.onset
	// An application may fail some time after a loss. But a change since then is the better explanation.
	fits := func(l loss) bool {
		outlived := e.Worked.Sub(l.noticed) > survival && lastChange.After(l.noticed)
		return !e.Began.Before(l.notBefore) && !outlived
	}
	const referred = "the application refers to it, and it has a problem too"
	if list := c.suspectsAmong(app, app.casualties, fits, referred); list != nil {
		return list
	}
	coincides := func(l loss) bool { return fits(l) && earliestTrigger(e).Sub(l.noticed) <= recoveryTime }
	others := slices.Concat(c.candidatesIn(app.finding.Namespace), c.candidatesIn(""))
	return c.suspectsAmong(app, others, coincides, "it had a problem at that time, but the application may not need it")
}

func (c *chain) suspectsAmong(app *application, all []*casualty, fits func(loss) bool, why string) (list []Lead) {
	for _, k := range all {
		d := k.finding
		isOwn := slices.ContainsFunc(app.workloads, func(w *Workload) bool { return c.casualtyOf(w) == k })
		listed := slices.ContainsFunc(list, func(l Lead) bool { return l.Subject == d.Subject })
		hasPassed := !k.back.IsZero() && app.finding.onset.Worked.After(k.back)
		inTime := len(k.losses) == 0 || slices.ContainsFunc(k.losses, fits)
		if inTime && !isOwn && !listed && !hasPassed && c.end(d) != app.finding {
			list = append(list, Lead{Subject: d.Subject, Resource: d.Resource, Namespace: d.Namespace, Message: why})
		}
		if len(list) == maxSuspects {
			break
		}
	}
	return list
}

// candidatesIn returns the casualties of a namespace. For "" it returns those of all that a machine, a volume or an
// operation has caused.
func (c *chain) candidatesIn(namespace string) []*casualty {
	if c.candidates != nil {
		return c.candidates[namespace]
	}
	c.candidates = map[string][]*casualty{}
	add := func(namespace string, k *casualty) {
		if len(c.candidates[namespace]) < maxCandidates {
			c.candidates[namespace] = append(c.candidates[namespace], k)
		}
	}
	for i := range c.workloads.Workloads {
		w := &c.workloads.Workloads[i]
		if w.Desired == 0 {
			continue // if that is new, it is among the changes
		}
		if k := c.casualtyOf(w); k != nil {
			add(w.Namespace, k)
			if end := c.end(k.finding); end.Namespace == "" || end.Resource == claimResource {
				add("", k)
			}
		}
	}
	for _, claim := range c.Claims {
		if full := c.fullClaim(nameOf(claim)); full != nil {
			add(claim.Namespace, &casualty{finding: full})
		}
	}
	return c.candidates[namespace]
}

// suspectRelease returns the workload whose latest release a failure began with, or nil. It notes the way back.
// If there is another suspect, a single success since a pod became ready clears its release.
func (c *chain) suspectRelease(d *draft, app *application, contested bool) *Workload {
	if w := d.workload; w != nil {
		d.undo = workload.EvidenceOf(w.Cause).Undo
		last := c.lastChangeOf(d)
		justChanged := last != nil && d.follows(*last) && last.Time.After(earliestTrigger(*d.onset))
		if d.undo != "" || (justChanged && d.onset.Worked.IsZero() && isRelease(last)) {
			return w
		}
		return nil
	}
	if app == nil || d.onset.Worked.IsZero() {
		return nil
	}
	for _, p := range app.pods {
		if contested && d.onset.Worked.After(readyChange(p)) {
			continue
		}
		if d.undo = c.workloads.WayBack(p, *d.onset, app.othersWork); d.undo != "" {
			return c.workloads.Of(p)
		}
	}
	return nil
}

func isRelease(change *Lead) bool {
	inPodSpec := func(field string) bool { return strings.HasPrefix(field, "spec.template.spec") }
	return change.Action == Created || slices.ContainsFunc(change.Fields, inPodSpec)
}

// hasRival reports whether something else has changed with a workload's release. An older change of a ConfigMap or a
// Secret counts too, because the pods of that release are the first to read it.
func (c *chain) hasRival(d *draft, w *Workload, changes []Lead) bool {
	previous := c.workloads.PreviousRelease(w)
	from := earliestTrigger(*d.onset)
	if i := slices.IndexFunc(changes, func(own Lead) bool { return own.Subject == subjectOfWorkload(w) }); i >= 0 {
		from = changes[i].Time.Add(-workload.ProbeDelay)
	}
	return slices.ContainsFunc(changes, func(change Lead) bool {
		unread := change.Time.Sub(previous) > dateError && c.reads(w, change)
		return unread || (change.Subject != subjectOfWorkload(w) && change.Time.After(from))
	})
}
