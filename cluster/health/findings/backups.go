package findings

import (
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// manualBackupAge is how old the last backup may be without a schedule.
	manualBackupAge = 7 * day
	// Two kinds of backup targets: a server's data directory, and the directory of its own settings.
	kindLocal, kindFlags = "local", "backup-dir"
	// kindImages is the part of the schedule's target that has the imported images.
	kindImages = "images"
)

// judgeSchedule judges the cluster's schedule, and returns false if there is none. saved says that somebody has
// downloaded a backup lately.
func judgeSchedule(v *view, out *results, saved bool) bool {
	r, c := v.Backups, out.about("cluster")
	switch err := v.Missing["backups"]; {
	case apierrors.IsForbidden(err): // roles from earlier releases do not name the path
		c.add(Warning, "you may not read the backup schedule", "ask for the permission to get /shepherd/v1/backups")
		return true
	case err != nil:
		c.because(err.Error()).add(Unknown, "the schedule was not checked", "run `sheepctl backup schedule`")
		return true
	case r == nil:
		return false
	case r.Rehearsal:
		c.ok("a rehearsal only reads the backups of its original")
		return true
	}
	failure, target := "", "" // the keys of any failure of the objects' backups, and of one in the schedule's target
	var images []*draft
	for _, p := range r.Problems {
		status := Warning
		if p.Failed {
			status = Failed
		}
		// checkBackups judges --backup-dir, also for earlier releases.
		if p.Kind != kindFlags {
			location, text := "", p.Message
			if !p.Failed && p.Kind != "" { // the warning of a target begins with that
				location, text = firstClause(text)
			}
			f := out.about(p.Subject).variant(p.Kind).quote(status, location, text, p.Remedy)
			switch {
			case !p.Failed:
			case p.Kind == kindImages:
				images = append(images, f)
			default:
				failure = f.Key
				if p.Kind != kindLocal && p.Kind != "" {
					target = f.Key
				}
			}
		}
	}
	for _, f := range images { // they go to the same target
		f.CausedBy = target
	}
	if r.Schedule.Interval == 0 {
		return false
	}
	elsewhere := saved || r.Schedule.Target != "" || len(v.servers) > 1 || slices.ContainsFunc(r.Targets, func(t backupTarget) bool { return t.Kind == kindFlags })
	good := func(t backupTarget) bool {
		return !t.Newest.IsZero() && !t.Overdue && t.Kind != kindFlags && (t.Kind != kindLocal || r.Schedule.Target == "")
	}
	switch {
	case !slices.ContainsFunc(r.Targets, good):
		c.add(Warning, "scheduled "+r.Summary, "run `sheepctl backup now`, which says what fails").CausedBy = failure
	case !elsewhere:
		c.variant("place").add(Warning, "the backups are only on the disk of the only server", "add a target with `sheepctl backup schedule --to`, or run `sheepctl backup save FILE` on another machine")
	default:
		c.ok("scheduled " + r.Summary)
	}
	return true
}

func checkRestore(v *view, out *results) {
	if v.Rehearsal {
		out.about("restore").add(Warning, "this cluster is a rehearsal", "to use the backup for real, restore it without --rehearse").
			Effect = "its pods reach nothing outside it, and it runs no CronJobs, uploads no backups and has no VIPs"
		return
	}
	if v.RestoreUnconfirmed {
		out.about("restore").add(Warning, "the cluster was restored or recovered, and that is not confirmed",
			"check the workloads, then run `sheepctl cluster confirm-restore`").
			Effect = "the cluster uploads no backups, sends no notifications, orders no certificates, and may give new nodes no VIPs"
	}
}

func checkBackups(v *view, out *results) {
	if len(v.Responses) == 0 {
		return
	}
	var scheduled, downloaded time.Time
	var interval time.Duration
	var silent, unscheduled []string
	for _, s := range v.servers {
		b := s.Server.Backup
		reported := slices.ContainsFunc(s.Server.Reports.Inputs, func(in wire.InputDiagnosis) bool { return in.Check == wire.InputBackup && in.Failed })
		if b.Error != "" && !reported {
			out.about(s.subject).because(b.Error).add(Failed, "it cannot read its backups", "check that --backup-dir is mounted and readable")
		}
		if !s.responded() || b.Error != "" {
			silent = append(silent, s.subject)
		} else if b.Interval == 0 {
			unscheduled = append(unscheduled, s.subject)
		}
		interval, scheduled, downloaded = max(interval, b.Interval), later(scheduled, b.Scheduled), later(downloaded, b.Downloaded)
	}
	if judgeSchedule(v, out, v.clusterTime().Sub(downloaded) <= manualBackupAge) && interval == 0 {
		return
	}
	last, limit, kind, status := downloaded, manualBackupAge, "downloaded", Warning
	remedy := "turn scheduled backups on with `sheepctl backup schedule --interval 6h`, or run `sheepctl backup save FILE`"
	if interval > 0 {
		last, limit, kind, status = scheduled, 2*interval+time.Minute, "scheduled", Failed
		remedy = "the leader's log says why scheduled backups fail; meanwhile run `sheepctl backup save FILE`"
	}
	c, age := out.about("cluster"), max(v.clusterTime().Sub(last), 0)
	text := fmt.Sprintf("the last %s backup is %v old", kind, age.Round(time.Second))
	if last.IsZero() {
		text = "no " + kind + " backup is known"
	}
	switch {
	case age <= limit:
		c.ok(text)
	case len(silent) > 0:
		c.add(Unknown, text+", but "+some(silent)+" could not tell", remedy).CausedBy = v.firstDownServer()
	default:
		c.add(status, text, remedy)
	}
	if interval == 0 && age <= limit && v.Backups != nil {
		c.variant("off").add(Warning, "the cluster makes no scheduled backups", "turn them on with `sheepctl backup schedule --interval 6h`")
	}
	if interval > 0 && len(unscheduled) > 0 {
		c.variant("servers").add(Warning, "no backups go to --backup-dir while one of these leads: "+some(unscheduled),
			"replace the servers' backup settings by `sheepctl backup schedule --to DIR`, which all servers follow")
	}
	judgeBackupMounts(v, out)
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
