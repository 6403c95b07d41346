package findings

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/findings/internal/workload"
)

const (
	// dateError covers that objects have their dates in whole seconds.
	dateError = 2 * time.Second
	// A finding lists so many changes from the day before it began, and so many since.
	maxChanges, maxLaterChanges = 5, 3
	maxFields                   = 3
)

// date gives the failures of applications their Since. That is never later than in the previous report, unless the
// application has worked in between.
func (v *view) date(problems []*draft) {
	previous := map[string]Finding{}
	if v.Previous != nil && v.since(v.Previous.Time).Abs() < recoveryTime {
		for f := range v.Previous.All() {
			previous[f.Key] = f
		}
	}
	for _, d := range problems {
		if d.onset == nil {
			continue
		}
		if d.onset.Began.IsZero() {
			d.onset.Began = v.clusterTime()
		}
		if known := previous[d.Key]; known.Status == d.Status && known.Since.After(d.onset.Worked) {
			d.provenBy = known.CausedBy
			if known.Since.Before(d.onset.Began) {
				d.onset.Began = known.Since
			}
		}
		d.Since = d.onset.Began
	}
}

// changesAround returns the changes of cluster-wide policy, of a finding's namespace, and of the namespaces of the
// Services that its application needs. The newest is first. app may be nil.
func (v *view) changesAround(d *draft, app *application) (all []Lead, since time.Time) {
	if v.Journal == nil {
		return nil, v.clusterTime()
	}
	namespaces := []string{"", d.Namespace}
	if app != nil {
		for _, at := range app.needs {
			if v.service(at.Namespace, at.Name) != nil {
				namespaces = append(namespaces, at.Namespace)
			}
		}
		for _, k := range app.casualties {
			namespaces = append(namespaces, k.finding.Namespace)
		}
	}
	slices.Sort(namespaces)
	for _, namespace := range slices.Compact(namespaces) {
		changes, from := v.Journal.Changes(namespace)
		all, since = append(all, changes...), later(since, from)
	}
	slices.SortStableFunc(all, func(a, b Lead) int { return b.Time.Compare(a.Time) })
	return all, since
}

// follows allows for an onset that has lost its fraction of a second.
func (d *draft) follows(change Lead) bool { return change.Time.Sub(d.onset.Began) <= time.Second }

// lastChangeOf returns that of a finding's object, or nil.
func (v *view) lastChangeOf(d *draft) *Lead {
	changes, _ := v.changesAround(d, nil)
	if i := slices.IndexFunc(changes, func(c Lead) bool { return c.Subject == d.Subject }); i >= 0 {
		return &changes[i]
	}
	return nil
}

// lastRival returns the time of the last change that could explain an application's errors without a casualty, or zero.
func (c *chain) lastRival(app *application, k *casualty) time.Time {
	changes, _ := c.changesAround(app.finding, app)
	for _, change := range changes {
		// After its return, errors may go on because of a change that was made meanwhile.
		inTime := app.finding.follows(change) || !k.back.IsZero()
		if inTime && change.Subject != k.finding.Subject && c.mayFeel(app, change) {
			return change.Time
		}
	}
	return time.Time{}
}

// mayFeel is false for a change of a workload, a ConfigMap or a Secret that an application does not refer to.
func (c *chain) mayFeel(app *application, change Lead) bool {
	isIt := func(w *Workload) bool { return subjectOfWorkload(w) == change.Subject }
	hasWorkedWithIt := func(p *corev1.Pod) bool {
		return change.Time.Sub(p.CreationTimestamp.Time) <= dateError && app.finding.onset.Worked.After(readyChange(p))
	}
	switch {
	case change.Action == Created && slices.ContainsFunc(app.pods, hasWorkedWithIt): // as at its installation
		return false
	case change.Resource == "configmaps", change.Resource == "secrets":
		return slices.ContainsFunc(app.workloads, func(w *Workload) bool { return c.reads(w, change) })
	case !workload.IsResource(change.Resource):
		return true
	case slices.ContainsFunc(app.workloads, isIt): // its pods fail, whatever their number is
		return !slices.Equal(change.Fields, []string{"spec.replicas"})
	}
	return slices.ContainsFunc(app.needs, func(at name) bool {
		service := c.service(at.Namespace, at.Name)
		// A Service that selects nothing may have lost that workload.
		return service != nil && (len(c.workloadsOf(service)) == 0 || slices.ContainsFunc(c.workloadsOf(service), isIt))
	})
}

// reads reports whether a workload's template reads the object of a change.
func (v *view) reads(w *Workload, change Lead) bool {
	isIt := func(s workload.Source) bool { return subjectOf(s.Resource, w.Namespace, s.Name) == change.Subject }
	return slices.ContainsFunc(v.workloads.Sources(w), isIt)
}

// listChanges has each object once on either side of the finding's onset.
func (v *view) listChanges(d *draft, app *application) *Leads {
	l := &Leads{}
	changes, since := v.changesAround(d, app)
	oldest := d.onset.Began.Add(-day)
	for _, change := range changes {
		if !d.follows(change) {
			l.LaterChanges = addChange(l.LaterChanges, change, maxLaterChanges)
		} else if change.Time.After(oldest) {
			l.Changes = addChange(l.Changes, change, maxChanges)
		}
	}
	if len(l.Changes) == maxChanges {
		oldest = l.Changes[maxChanges-1].Time
	}
	if since.After(oldest) {
		l.SeenSince = since
	}
	return l
}

// addChange appends an older change. An edit shortly before another of the same object only adds its fields.
func addChange(list []Lead, older Lead, most int) []Lead {
	i := slices.IndexFunc(list, func(c Lead) bool { return c.Subject == older.Subject })
	switch {
	case i < 0 && len(list) < most:
		return append(list, older)
	case i >= 0 && list[i].Action == Edited && list[i].Time.Sub(older.Time) < survival:
		for _, field := range older.Fields {
			if fields := list[i].Fields; len(fields) < maxFields && !slices.Contains(fields, field) {
				list[i].Fields = append(slices.Clip(fields), field)
			}
		}
	}
	return list
}
