package workload

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/postmortem"
)

const (
	// lateRun is how late a run may start.
	lateRun = time.Minute
	// longJob is how long a Job may run in any case, unless it blocks the next run.
	longJob = time.Hour
)

// runs is what a CronJob's Jobs show.
type runs struct {
	newest, ended *tally        // the latest Job, and the latest that has ended
	running       *tally        // the oldest that has not
	longest       time.Duration // of those that have completed
}

func (r *runs) add(job *tally) {
	if r.newest == nil || job.created.After(r.newest.created) {
		r.newest = job
	}
	hasEnded := job.failure != "" || job.idle == completed
	if hasEnded && (r.ended == nil || job.created.After(r.ended.created)) {
		r.ended = job
	}
	if !hasEnded && job.idle == "" && (r.running == nil || job.created.Before(r.running.created)) {
		r.running = job
	}
	if end := job.object.Status.CompletionTime; !end.IsZero() {
		r.longest = max(r.longest, end.Sub(job.created), time.Second)
	}
}

// judgeCronJob goes by its latest Job. A failure counts until a later Job has completed.
func (s *survey) judgeCronJob(t *tally) {
	adopt := func(job *tally) {
		t.Health, t.Ready, t.Desired, t.Cause = job.Health, job.Ready, job.Desired, job.Cause
		t.Summary = fmt.Sprintf("Job %s: %s", job.Name, job.Summary)
	}
	_, denied := s.latest(string(t.uid), failedCreate)
	t.longest = max(t.longest, postmortem.RunDuration(t.object.Metadata.Annotations))
	active := t.idle == scheduled
	unfinished := t.newest != nil && t.newest.Health != Idle && t.newest.Health != Failed
	failed := t.failedRun()
	switch {
	case active && s.now.Sub(denied.at) < eventLife && (t.newest == nil || denied.at.After(t.newest.created)):
		t.Health, t.Summary, t.Cause = Down, "it cannot create its Job", denialCause(t, denied)
	case unfinished && t.newest.Cause != nil:
		adopt(t.newest)
	case active && s.hangs(t):
		t.Health = Failed
		t.Summary = "Job " + t.running.Name + ": it does not finish"
		t.Cause = s.hangCause(t)
	case active && failed != nil:
		adopt(failed)
		t.Cause.Remedy += ". Correct the cause, and " + t.runAgain(failed.Name)
	case unfinished:
		adopt(t.newest)
	case active && !s.missedRun(t).IsZero():
		due := s.missedRun(t).UTC().Format(time.RFC3339)
		t.Health = Failed
		t.Summary = "it has missed a run"
		t.Cause = &Cause{
			Reason: "Run missed", Detail: "the run of " + due + " could not start within startingDeadlineSeconds",
			Remedy: "raise that deadline, and " + t.runAgain(due),
		}
	default:
		t.Health, t.Summary = Idle, t.idle
	}
}

// failedRun returns the Job of a CronJob that has failed since the last success, or nil. The Job may be gone.
func (t *tally) failedRun() *tally {
	name, reason, recorded := strings.Cut(t.object.Metadata.Annotations[wire.AnnotationFailedRun], ": ")
	recorded = recorded && isName(name)
	if job := t.ended; job != nil && job.Health == Failed {
		madeGood := t.object.Status.LastSuccessfulTime.After(job.failedAt) // by a Job that is gone
		if job.Name == name || (!recorded && !madeGood) {
			return job
		}
	}
	if !recorded {
		return nil
	}
	job := newTally("Job", &metadata{Namespace: t.Namespace, Name: name})
	job.failInAbsence(reason)
	return job
}

// isName reports whether a text from an annotation or an event is fit for a command.
func isName(text string) bool { return len(validation.IsDNS1123Subdomain(text)) == 0 }

// failInAbsence judges a Job by the record of its failure.
func (t *tally) failInAbsence(reason string) {
	t.Health = Failed
	t.Summary = "it has failed, and was removed"
	t.Cause = &Cause{Reason: "Job failed", Detail: input.Clip(reason, maxDetail), Remedy: readOutput(t.Namespace, "job/"+t.Name)}
}

// runAgain gives the Job another name for each occasion, so that the command also works after a failed retry.
func (t *tally) runAgain(occasion string) string {
	job := fmt.Sprintf("%s-r%08x --from=cronjob/%[1]s", t.Name, crc32.ChecksumIEEE([]byte(occasion)))
	return "run it now with `" + command("create job", t.Namespace, job) + "`"
}

// nextRun is zero if the schedule has no later time, or is not valid.
func (t *tally) nextRun(after time.Time) time.Time {
	spec := batchv1.CronJobSpec{Schedule: t.object.Spec.Schedule, TimeZone: t.object.Spec.TimeZone}
	cron := &batchv1.CronJob{Spec: spec}
	cron.Annotations = t.object.Metadata.Annotations
	schedule, err := resource.ScheduleOf(cron)
	if err != nil { // the API refuses such a schedule
		return time.Time{}
	}
	if changed, ok := resource.ScheduleChanged(cron); ok {
		after = later(after, changed)
	}
	return schedule.Next(after)
}

// hangs reports whether a CronJob's oldest running Job has outlasted both the schedule and the earlier Jobs.
func (s *survey) hangs(t *tally) bool {
	if t.running == nil {
		return false
	}
	age := s.now.Sub(t.running.created)
	if age < max(lateRun, 2*t.longest) {
		return false
	}
	if t.longest > 0 && age > max(longJob, 10*t.longest) { // a nightly Job need not wait for the next night
		return true
	}
	allowed := longJob
	if t.object.Spec.ConcurrencyPolicy == batchv1.ForbidConcurrent {
		allowed = lateRun
	}
	due := t.nextRun(t.running.created)
	return !due.IsZero() && s.now.Sub(due) > allowed
}

func (s *survey) hangCause(t *tally) *Cause {
	job := t.running
	detail := "it has run for " + duration.HumanDuration(s.now.Sub(job.created))
	if t.longest > 0 {
		detail += ", and earlier Jobs took up to " + duration.HumanDuration(t.longest)
	}
	if t.object.Spec.ConcurrencyPolicy == batchv1.ForbidConcurrent {
		detail += "; no other run starts, because the concurrencyPolicy is Forbid"
	}
	output := job.describe()
	if job.somePod != "" {
		output = readOutput(t.Namespace, job.somePod)
	}
	return &Cause{
		Reason: "Job hangs", Detail: detail,
		Remedy: output + ". If it is stuck, end it with `" + command("delete job", t.Namespace, job.Name) +
			"`, and set activeDeadlineSeconds in the jobTemplate",
	}
}

// missedRun returns the time of a run that the controller has given up and nobody has made up for, or zero.
func (s *survey) missedRun(t *tally) time.Time {
	if reason, _ := s.latest(string(t.uid), missedSchedule); reason == "" {
		return time.Time{}
	}
	status := t.object.Status
	due := t.nextRun(later(t.created, later(status.LastScheduleTime, status.LastSuccessfulTime)))
	if s.now.Sub(due) < lateRun {
		return time.Time{}
	}
	return due
}

// judgeExpiredJobs keeps the failures of the Jobs without an owner that their time to live has removed.
func (s *survey) judgeExpiredJobs(events []*corev1.Event) {
	if len(events) == 0 {
		return
	}
	jobs := map[[2]string]*tally{}
	for _, t := range s.all {
		if t.Kind == "Job" {
			jobs[[2]string{t.Namespace, t.Name}] = t
		}
	}
	for _, e := range events {
		key := [2]string{e.Namespace, e.InvolvedObject.Name}
		if !isName(e.InvolvedObject.Name) || !isName(e.Name) {
			continue
		}
		if jobs[key] == nil {
			jobs[key] = newTally("Job", &metadata{Namespace: e.Namespace, Name: e.InvolvedObject.Name})
			s.all = append(s.all, jobs[key])
		}
		if t := jobs[key]; t.Cause == nil && t.idle != completed {
			t.failInAbsence(cmp.Or(e.Message, "no reason was recorded"))
			t.Cause.Remedy += ". Run the Job again, or dismiss this with `" + command("delete event", e.Namespace, e.Name) + "`"
		}
	}
}
