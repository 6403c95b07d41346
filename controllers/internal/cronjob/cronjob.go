// Package cronjob creates Jobs on schedule, and prunes finished ones.
//
// One step of a CronJob is one command, conditional on its revision. A Job is named after its
// scheduled time, so a second start collides on the name, even if a clock goes back.
package cronjob

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	eventSource = "cronjob-controller"

	// maxMissedRuns is the number of missed runs above which a CronJob gets a warning.
	maxMissedRuns = 100
	// shortStep limits the backward steps of the cluster time that keep the last schedule time. It
	// is kept if the step has left it less than this far in the future.
	shortStep = 24 * time.Hour
)

// step is the next step of one CronJob. It is one command: it creates a Job and sets the last
// schedule time, on condition that the CronJob is unchanged.
type step struct {
	*plan.World
	plan    *plan.Plan
	current *batchv1.CronJob
	updated *batchv1.CronJob
	change  *plan.Change
	warning *plan.Change // a warning, if there is one
	// running and finished are the Jobs that the CronJob owns, oldest first.
	running, finished []*batchv1.Job
}

// Controller returns the CronJob controller.
func Controller(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:                   "cron job",
		Period:                 c.ReplicationPeriod,
		Kinds:                  []string{res.CronJobs, res.Jobs},
		Affects:                affects,
		Sweeps:                 []string{res.CronJobs},
		RetryOnAdmissionChange: true,
		Plan:                   Plan,
	}
}

// Plan starts a Job for each CronJob whose time has come, and removes old ones.
func Plan(w *plan.World) (*plan.Plan, error) {
	p, jobsOf := &plan.Plan{}, plan.NewOwned[*batchv1.Job](w, res.Jobs)
	for c := range plan.Each[*batchv1.CronJob](w, p, res.CronJobs) {
		if c.DeletionTimestamp == nil {
			s := &step{World: w, plan: p, current: c, updated: c.DeepCopy(), change: &plan.Change{}, warning: &plan.Change{}}
			p.Add(s.decide(jobsOf.By(c))...)
		}
	}
	return p, w.Err
}

func affects(i *plan.Impact) {
	switch i.Key.Resource {
	case res.CronJobs:
		i.Add(i.Key)
	case res.Jobs:
		i.AddAll(i.Owners(res.CronJobs))
	}
}

func (s *step) decide(owned []*batchv1.Job) []*plan.Change {
	slices.SortStableFunc(owned, func(a, b *batchv1.Job) int {
		return cmp.Or(s.AdjustTime(a.CreationTimestamp.Time).Compare(s.AdjustTime(b.CreationTimestamp.Time)), cmp.Compare(a.Name, b.Name))
	})
	for _, job := range owned {
		if resource.JobIs(job, batchv1.JobComplete) || resource.JobIs(job, batchv1.JobFailed) {
			s.finished = append(s.finished, job)
		} else { // the pods of a Job that is being deleted may still run
			s.running = append(s.running, job)
		}
	}
	s.pruneHistory()
	if !ptr.Deref(s.current.Spec.Suspend, false) {
		s.schedule()
	}
	s.updated.Status.Active = nil
	for _, job := range s.running {
		s.updated.Status.Active = append(s.updated.Status.Active, corev1.ObjectReference{
			APIVersion: batchv1.SchemeGroupVersion.String(), Kind: "Job", Namespace: job.Namespace, Name: job.Name, UID: job.UID})
	}
	switch {
	case !apiequality.Semantic.DeepEqual(s.current, s.updated):
		s.change.Update(s.current, s.updated)
	case len(s.change.Ops) > 0:
		s.change.IfLive(s.current)
	}
	return []*plan.Change{s.change, s.warning}
}

// pruneHistory records which Jobs have finished, and deletes those beyond the history limits.
func (s *step) pruneHistory() {
	var succeeded, failed []*batchv1.Job
	newSuccess := false
	for _, job := range s.finished {
		state := "Failed"
		if resource.JobIs(job, batchv1.JobComplete) {
			state = "Complete"
			succeeded = append(succeeded, job)
			if at, last := job.Status.CompletionTime, s.updated.Status.LastSuccessfulTime; at != nil && (last == nil || s.AdjustTime(last.Time).Before(s.AdjustTime(at.Time))) {
				s.updated.Status.LastSuccessfulTime = at.DeepCopy()
			}
		} else {
			failed = append(failed, job)
		}
		if slices.ContainsFunc(s.current.Status.Active, func(ref corev1.ObjectReference) bool { return ref.UID == job.UID }) {
			s.RecordEvent(s.change, s.current, plan.Event{Source: eventSource, Reason: "SawCompletedJob", Message: fmt.Sprintf("Saw completed job: %s, condition: %s", job.Name, state)})
			s.recordOutcome(job)
			newSuccess = newSuccess || job.Status.CompletionTime != nil
		}
	}
	if newSuccess {
		s.recordDuration(succeeded)
	}
	s.keepNewest(succeeded, s.current.Spec.SuccessfulJobsHistoryLimit)
	s.keepNewest(failed, s.current.Spec.FailedJobsHistoryLimit)
}

// recordOutcome keeps the failure of a Job that has just finished. A success ends an earlier failure.
func (s *step) recordOutcome(job *batchv1.Job) {
	delete(s.updated.Annotations, wire.AnnotationFailedRun)
	for _, c := range job.Status.Conditions {
		if c.Type == batchv1.JobFailed && c.Status == corev1.ConditionTrue {
			s.recordFailure(job, cmp.Or(c.Message, c.Reason))
		}
	}
}

func (s *step) recordFailure(job *batchv1.Job, reason string) {
	text := fmt.Sprintf("%s: %.*s", job.Name, plan.MaxEventMessage, reason)
	metav1.SetMetaDataAnnotation(&s.updated.ObjectMeta, wire.AnnotationFailedRun, text)
}

// keepNewest deletes the oldest Jobs beyond a limit.
func (s *step) keepNewest(jobs []*batchv1.Job, limit *int32) {
	if limit == nil {
		return
	}
	for _, job := range jobs[:min(max(0, len(jobs)-int(*limit)), plan.DeleteBatch)] {
		s.delete(job)
	}
}

func (s *step) delete(job *batchv1.Job) {
	if job.DeletionTimestamp == nil {
		s.change.Delete(job, s.Now)
		s.RecordEvent(s.change, s.current, plan.Event{Source: eventSource, Reason: "SuccessfulDelete", Message: "Deleted job " + job.Name})
	}
}

// warn records a warning event, in a command of its own.
func (s *step) warn(reason, message string) {
	s.warning = s.WarnBlocked(s.current, plan.Event{Source: eventSource, Reason: reason, Message: message})
}

func (s *step) failCreate(err error) {
	event := plan.FailedCreate(eventSource, err)
	event.Message = "Error creating job: " + err.Error()
	s.warning = s.WarnBlocked(s.current, event)
}

// schedule starts a Job if its time has come. Of several times that were missed, only the
// last one counts.
func (s *step) schedule() {
	times, err := resource.ScheduleOf(s.current)
	if err != nil { // an earlier version has validated it
		s.warn("UnparseableSchedule", fmt.Sprintf("unparseable schedule %q: %v", s.current.Spec.Schedule, err))
		return
	}
	if next := times.Next(s.Now); !next.IsZero() {
		s.plan.RequeueAfter(next.Sub(s.Now))
	}
	since := s.since()
	// The times of a new schedule that had passed when it was set were not missed.
	if changed, ok := resource.ScheduleChanged(s.current); ok {
		if changed = s.AdjustTime(changed); changed.After(since) && changed.Sub(s.Now) <= plan.MaxClockSkew {
			since = changed
		}
	}
	if at := times.Last(since, s.Now); !at.IsZero() && s.mayHaveRunElsewhere(at) {
		s.skip(since, at)
		return
	}
	from := since
	if limit := s.current.Spec.StartingDeadlineSeconds; limit != nil {
		if earliest := s.Now.Add(-time.Duration(min(*limit, maxDeadline)) * time.Second); earliest.After(from) {
			from = earliest
		}
	}
	at := times.Last(from, s.Now)
	if at.IsZero() {
		if missed := times.Last(since, from); !missed.IsZero() {
			s.warn("MissSchedule", "Missed scheduled time to start a job: "+missed.UTC().Format(time.RFC1123Z))
		}
		return
	}
	if len(s.running) > 0 && s.current.Spec.ConcurrencyPolicy == batchv1.ForbidConcurrent {
		s.warn("JobAlreadyActive", "Not starting job because prior execution is running and concurrency policy is Forbid")
		return
	}
	if times.Missed(from, s.Now, maxMissedRuns+1) > maxMissedRuns {
		s.warn("TooManyMissedTimes", fmt.Sprintf("too many missed start times: more than %d. Set or decrease .spec.startingDeadlineSeconds or check clock skew", maxMissedRuns))
	}
	s.start(at, times.Zone)
}

// mayHaveRunElsewhere reports whether a scheduled time was the business of the cluster whose backup this one is from.
func (s *step) mayHaveRunElsewhere(at time.Time) bool {
	restored := s.AdjustTime(s.View.LastRestore().Time)
	isPlausible := restored.Sub(s.Now) <= plan.MaxClockSkew // the restoring machine's clock may have been ahead
	return s.View.HoldsJobs() || (isPlausible && !at.After(restored))
}

// skip gives up all times until now, as a change of the schedule does.
func (s *step) skip(since, at time.Time) {
	if _, hasSkipped := resource.SkippedSince(s.current); !hasSkipped {
		metav1.SetMetaDataAnnotation(&s.updated.ObjectMeta, resource.AnnotationSkippedSince, since.UTC().Format(time.RFC3339))
	}
	metav1.SetMetaDataAnnotation(&s.updated.ObjectMeta, resource.AnnotationScheduleChanged, s.Now.UTC().Format(time.RFC3339))
	s.RecordEvent(s.change, s.current, plan.Event{Source: eventSource, Reason: "SkippedAfterRestore",
		Message: "Skipped the scheduled time " + at.UTC().Format(time.RFC3339) + ", because the cluster was restored, and that was not confirmed by then"})
}

// maxDeadline limits startingDeadlineSeconds, so that it fits a time.Duration.
const maxDeadline = 100 * 365 * 24 * 60 * 60

// since is the time after which runs are still to be started.
func (s *step) since() time.Time {
	since := s.current.CreationTimestamp.Time
	if last := s.current.Status.LastScheduleTime; last != nil {
		since = last.Time
	} else if since.After(s.Now) {
		since = s.AdjustTime(since)
	}
	ahead := since.Sub(s.Now)
	if ahead <= plan.MaxClockSkew {
		return since
	}
	// It may be the current time that is wrong, as after a boot without a hardware clock. The
	// status stays, so that the last run is not repeated when that is corrected.
	if step := s.Steps.Last(); step.To.Before(step.From) && ahead < shortStep {
		return step.To
	}
	now := s.Timestamp()
	s.updated.Status.LastScheduleTime = &now
	return now.Time
}

// start makes the Job of a scheduled time. Its name follows from that time, so there is
// never a second one.
func (s *step) start(at time.Time, zone *time.Location) {
	job := s.newJob(at, zone)
	if stored := s.View.Get(plan.KeyOf(job)); stored != nil {
		if !slices.ContainsFunc(slices.Concat(s.running, s.finished), func(j *batchv1.Job) bool { return string(j.UID) == stored.UID }) {
			s.failCreate(fmt.Errorf("%s already exists and has a different owner", job.Name))
			return
		}
		s.updated.Status.LastScheduleTime = &metav1.Time{Time: at.UTC()}
		return
	}
	if ns := s.View.Get(fsm.Key{Resource: res.Namespaces, Name: job.Namespace}); ns == nil || ns.Deleting {
		return
	}
	if errs := resource.ForObject(job).Validate(job); len(errs) > 0 {
		s.failCreate(errs.ToAggregate())
		return
	}
	if err := s.Denied(job); err != nil {
		s.failCreate(err)
		return
	}
	if s.current.Spec.ConcurrencyPolicy == batchv1.ReplaceConcurrent {
		s.replaceRunning()
	}
	s.change.IfNamespaceActive(job.Namespace).Create(job)
	s.running = append(s.running, job)
	s.updated.Status.LastScheduleTime = &metav1.Time{Time: at.UTC()}
	delete(s.updated.Annotations, resource.AnnotationScheduleChanged) // the status has a later time now
	delete(s.updated.Annotations, resource.AnnotationSkippedSince)
	s.RecordEvent(s.change, s.current, plan.Event{Source: eventSource, Reason: "SuccessfulCreate", Message: "Created job " + job.Name})
}

// replaceRunning deletes the Jobs of earlier scheduled times. A Job that somebody has started by hand runs on.
func (s *step) replaceRunning() {
	var manual []*batchv1.Job
	for _, job := range s.running {
		if !isScheduled(job) {
			manual = append(manual, job)
			continue
		}
		if job.DeletionTimestamp != nil {
			continue
		}
		s.delete(job)
		s.recordFailure(job, "It still ran at the time of the next Job, which has replaced it")
	}
	s.running = manual
}

// isScheduled reports whether this controller has created a Job. The copy of such a Job has another name.
func isScheduled(job *batchv1.Job) bool {
	at, err := time.Parse(time.RFC3339, job.Annotations[batchv1.CronJobScheduledTimestampAnnotation])
	return err == nil && job.Name == jobName(plan.ControllerOf(job).Name, at)
}

func jobName(cronJob string, at time.Time) string { return fmt.Sprintf("%s-%d", cronJob, at.Unix()/60) }

func (s *step) newJob(at time.Time, zone *time.Location) *batchv1.Job {
	template := s.current.Spec.JobTemplate.DeepCopy()
	job := &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Namespace: s.current.Namespace, Name: jobName(s.current.Name, at),
			Labels: template.Labels, Annotations: template.Annotations,
			OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(s.current, batchv1.SchemeGroupVersion.WithKind("CronJob"))}},
		Spec: template.Spec,
	}
	metav1.SetMetaDataAnnotation(&job.ObjectMeta, batchv1.CronJobScheduledTimestampAnnotation, at.In(zone).Format(time.RFC3339))
	s.PrepareForCreate(job)
	return job
}
