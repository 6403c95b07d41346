package doctor

import (
	"context"
	"encoding/json"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/finding"
)

// schedule is the state of the cluster's backup schedule. Both fields are nil for earlier releases.
type schedule struct {
	report *backup.Report
	err    error
}

// ask takes the first report that a server gives: each one asks the others.
func (s *schedule) ask(ctx context.Context, servers []*server) {
	for _, via := range servers {
		if via.err != nil || s.report != nil {
			continue
		}
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		body, err := via.api.RESTClient().Get().AbsPath(backup.PathReport).Param("summary", "true").DoRaw(ctx)
		cancel()
		if err == nil {
			err = json.Unmarshal(body, &s.report)
		}
		if !apierrors.IsNotFound(err) {
			s.err = err
		}
	}
}

// backupSchedule judges the cluster's schedule, and returns false if there is none. saved says that somebody has
// downloaded a backup lately.
func (v *verdict) backupSchedule(saved bool) bool {
	r, c := v.schedule.report, v.Check("backup", "cluster")
	switch err := v.schedule.err; {
	case apierrors.IsForbidden(err): // roles from earlier releases do not name the path
		c.Add(finding.Warning, "you may not read the backup schedule", "ask for the permission to get "+backup.PathReport)
		return true
	case err != nil:
		c.Add(finding.Unknown, "the schedule was not checked: "+err.Error(), "run `sheepctl backup schedule`")
		return true
	case r == nil:
		return false
	}
	for _, p := range r.Problems {
		status := finding.Warning
		if p.Failed {
			status = finding.Failed
		}
		// backups judges --backup-dir, also for earlier releases.
		if p.Kind != backup.KindFlags {
			v.Check("backup", p.Subject).Add(status, p.Message, p.Remedy)
		}
	}
	if r.Schedule.Interval == 0 {
		return false
	}
	elsewhere := saved || r.Schedule.Target != "" || len(v.servers) > 1 || slices.ContainsFunc(r.Targets, func(t backup.Target) bool { return t.Kind == backup.KindFlags })
	good := func(t backup.Target) bool {
		return !t.Newest.IsZero() && !t.Overdue && t.Kind != backup.KindFlags && (t.Kind != backup.KindLocal || r.Schedule.Target == "")
	}
	switch {
	case !slices.ContainsFunc(r.Targets, good):
		c.Add(finding.Warning, "scheduled "+r.Summary, "run `sheepctl backup now`, which says what fails")
	case !elsewhere:
		c.Add(finding.Warning, "the backups are only on the disk of the only server", "add a target with `sheepctl backup schedule --to`, or run `sheepctl backup save FILE` on another machine")
	default:
		c.OK("scheduled " + r.Summary)
	}
	return true
}
