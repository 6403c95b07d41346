package findings

import (
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/workload"
)

// suspectRelease returns the workload whose latest release a failure began with, or nil. It notes the way back.
// If there is another suspect, a single success since a pod became ready clears its release.
func (c *chain) suspectRelease(d *draft, app *application, contested bool) *Workload {
	if w := d.workload; w != nil {
		d.undo = w.Cause.Evidence.Undo
		last := c.lastChangeOf(d.Namespace, d.Subject)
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
