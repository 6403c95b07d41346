package findings

import (
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/workload"
)

// The changes of a finding are those of the last day in the application's namespace, in the namespaces of the
// Services that it names, and in cluster-wide policy: webhooks, admission policies, cluster roles and classes.
//
// Up to maxConcerning of them may be older, because a pod feels these only at its next start:
//
//   - the deletion or an edit of the pods' claims, and an edit of the pods' labels;
//   - for a pod that has no node, a change of a node's taints, or of a label that the pod selects.

const (
	// dateError covers that objects have their dates in whole seconds.
	dateError = 2 * time.Second
	// A finding lists so many changes from the day before it began, and so many since.
	maxChanges, maxLaterChanges = 5, 3
	maxFields                   = 3
	// maxConcerning of the changes before it may be older than the others.
	maxConcerning = 3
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

// changesIn returns the changes of some namespaces and of cluster-wide policy. The newest is first.
func (v *view) changesIn(namespaces ...string) (all []Lead, since time.Time) {
	if v.Journal == nil {
		return nil, v.clusterTime()
	}
	namespaces = append([]string{""}, namespaces...)
	slices.Sort(namespaces)
	for _, namespace := range slices.Compact(namespaces) {
		changes, from := v.Journal.Changes(namespace)
		all, since = append(all, changes...), later(since, from)
	}
	slices.SortStableFunc(all, newestFirst)
	return all, since
}

func newestFirst(a, b Lead) int { return b.Time.Compare(a.Time) }

// follows allows for an onset that has lost its fraction of a second.
func (d *draft) follows(change Lead) bool { return change.Time.Sub(d.onset.Began) <= time.Second }

// lastChangeOf returns that of an object, or nil.
func (v *view) lastChangeOf(namespace, subject string) *Lead {
	changes, _ := v.changesIn(namespace)
	if i := slices.IndexFunc(changes, func(c Lead) bool { return c.Subject == subject }); i >= 0 {
		return &changes[i]
	}
	return nil
}

// followsChange reports whether a finding's workload, or what its template reads, has changed just before its onset.
func (v *view) followsChange(d *draft) bool {
	changes, _ := v.changesIn(d.Namespace)
	return slices.ContainsFunc(changes, func(c Lead) bool {
		isOwn := c.Subject == d.Subject || v.reads(d.workload, c)
		return isOwn && d.follows(c) && c.Time.After(earliestTrigger(*d.onset))
	})
}

// reads reports whether a workload's template reads the object of a change.
func (v *view) reads(w *Workload, change Lead) bool {
	isIt := func(s workload.Source) bool { return subjectOf(s.Resource, w.Namespace, s.Name) == change.Subject }
	return slices.ContainsFunc(v.workloads.Sources(w), isIt)
}

// listChanges has each object once on either side of the finding's onset. The changes that concern its pods get their
// places first, however old they are, because a pod feels most of those only at its next start.
func (c *chain) listChanges(d *draft) *Leads {
	namespaces := []string{d.Namespace, NodeChanges}
	if app := c.links[d].app; app != nil {
		for _, at := range app.names {
			if c.service(at.Namespace, at.Name) != nil || c.lacksService(at, app) {
				namespaces = append(namespaces, at.Namespace)
			}
		}
	}
	changes, since := c.changesIn(namespaces...)
	concerns := c.concernsOf(d)
	l := &Leads{Began: d.onset.Began}
	changes, l.Periodic = splitPeriodic(changes, c.clusterTime())
	for _, change := range changes {
		if d.follows(change) && concerns.include(change) {
			l.Changes = addChange(l.Changes, change, maxConcerning)
		}
	}
	oldest := d.onset.Began.Add(-day)
	reached := oldest
	for _, change := range changes {
		switch {
		case change.Resource == "nodes" && !concerns.include(change):
		case !d.follows(change):
			l.LaterChanges = addChange(l.LaterChanges, change, maxLaterChanges)
		case change.Time.After(oldest) && len(l.Changes) < maxChanges:
			l.Changes, reached = addChange(l.Changes, change, maxChanges), change.Time
		}
	}
	slices.SortStableFunc(l.Changes, newestFirst)
	if len(l.Changes) == maxChanges {
		oldest = reached
	}
	if since.After(oldest) {
		l.SeenSince = since
	}
	return l
}

// addChange appends an older change. An edit shortly before another of the same object only adds its fields.
// A deletion has an entry of its own, because the object that was created afterwards is another one.
func addChange(list []Lead, older Lead, most int) []Lead {
	const oneEdit = 10 * time.Second
	i := slices.IndexFunc(list, func(c Lead) bool {
		return c.Subject == older.Subject && (c.Action == Deleted) == (older.Action == Deleted)
	})
	isGone := slices.ContainsFunc(list, func(c Lead) bool {
		return c.Subject == older.Subject && c.Action == Deleted && c.Time.After(older.Time)
	})
	switch {
	case i < 0 && !isGone && len(list) < most:
		return append(list, older)
	case i >= 0 && list[i].Action == Edited && list[i].Time.Sub(older.Time).Abs() < oneEdit:
		list[i].addFields(older)
	}
	return list
}

func (l *Lead) addFields(from Lead) {
	l.MoreFields = l.MoreFields || from.MoreFields
	for _, field := range from.Fields {
		switch {
		case slices.Contains(l.Fields, field):
		case len(l.Fields) < maxFields:
			l.Fields = append(slices.Clip(l.Fields), field)
		default:
			l.MoreFields = true
		}
	}
}
