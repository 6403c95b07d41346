package controllers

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
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	cronJobsBy = "cronjob-controller" // the source of its events

	// manyMissed: if a CronJob has missed more runs than this, its users are warned.
	manyMissed = 100
	// clockSlack: if the last run is further in the future than this, the clock was wrong
	// then. A CronJob must not wait until the clock is there again.
	clockSlack = 10 * time.Minute
	// shortStep: a last run that a step back has left nearer in the future than this is remembered.
	shortStep = 24 * time.Hour
)

// cronStep is the next step of one CronJob. It is one command: a new Job exists together
// with the note of its time, and only if nobody has changed the CronJob meanwhile.
type cronStep struct {
	*world
	plan   *plan
	read   *batchv1.CronJob
	next   *batchv1.CronJob
	change *change
	extra  *change // a warning, if there is one
	// running and ended are the Jobs that the CronJob owns, oldest first.
	running, ended []*batchv1.Job
}

// cronJobController returns the CronJob controller.
func cronJobController(c *Config) controller {
	return controller{
		name:    "cron job",
		period:  c.ReplicationPeriod,
		kinds:   []string{resCronJobs, resJobs},
		affects: affectsCronJobs,
		sweeps:  []string{resCronJobs},
		admits:  true,
		plan:    planCronJobs,
	}
}

// planCronJobs starts a Job for each CronJob whose time has come, and removes old ones.
func planCronJobs(w *world) (*plan, error) {
	p, jobsOf := &plan{}, newOwned[*batchv1.Job](w, resJobs)
	for c := range each[*batchv1.CronJob](w, p, resCronJobs) {
		if c.DeletionTimestamp == nil {
			s := &cronStep{world: w, plan: p, read: c, next: c.DeepCopy(), change: &change{}, extra: &change{}}
			p.add(s.decide(jobsOf.by(c))...)
		}
	}
	return p, w.err
}

func affectsCronJobs(i *impact) {
	switch i.key.Resource {
	case resCronJobs:
		i.add(i.key)
	case resJobs:
		i.addAll(i.owners(resCronJobs))
	}
}

func (s *cronStep) decide(owned []*batchv1.Job) []*change {
	slices.SortStableFunc(owned, func(a, b *batchv1.Job) int {
		return cmp.Or(s.adjust(a.CreationTimestamp.Time).Compare(s.adjust(b.CreationTimestamp.Time)), cmp.Compare(a.Name, b.Name))
	})
	for _, job := range owned {
		if resource.JobIs(job, batchv1.JobComplete) || resource.JobIs(job, batchv1.JobFailed) {
			s.ended = append(s.ended, job)
		} else if job.DeletionTimestamp == nil {
			s.running = append(s.running, job)
		}
	}
	s.tidy()
	if !ptr.Deref(s.read.Spec.Suspend, false) {
		s.schedule()
	}
	s.next.Status.Active = nil
	for _, job := range s.running {
		s.next.Status.Active = append(s.next.Status.Active, corev1.ObjectReference{
			APIVersion: batchv1.SchemeGroupVersion.String(), Kind: "Job", Namespace: job.Namespace, Name: job.Name, UID: job.UID})
	}
	switch {
	case !apiequality.Semantic.DeepEqual(s.read, s.next):
		s.change.update(s.read, s.next)
	case len(s.change.ops) > 0:
		s.change.live(s.read)
	}
	return []*change{s.change, s.extra}
}

// tidy notes which Jobs have ended, and deletes the oldest of them.
func (s *cronStep) tidy() {
	var succeeded, failed []*batchv1.Job
	for _, job := range s.ended {
		state := "Failed"
		if resource.JobIs(job, batchv1.JobComplete) {
			state = "Complete"
			succeeded = append(succeeded, job)
			if at, last := job.Status.CompletionTime, s.next.Status.LastSuccessfulTime; at != nil && (last == nil || s.adjust(last.Time).Before(s.adjust(at.Time))) {
				s.next.Status.LastSuccessfulTime = at.DeepCopy()
			}
		} else {
			failed = append(failed, job)
		}
		if slices.ContainsFunc(s.read.Status.Active, func(ref corev1.ObjectReference) bool { return ref.UID == job.UID }) {
			s.tell(s.change, s.read, report{source: cronJobsBy, reason: "SawCompletedJob", message: fmt.Sprintf("Saw completed job: %s, condition: %s", job.Name, state)})
		}
	}
	s.keep(succeeded, s.read.Spec.SuccessfulJobsHistoryLimit)
	s.keep(failed, s.read.Spec.FailedJobsHistoryLimit)
}

// keep deletes the oldest Jobs beyond a limit.
func (s *cronStep) keep(jobs []*batchv1.Job, limit *int32) {
	if limit == nil {
		return
	}
	for _, job := range jobs[:min(max(0, len(jobs)-int(*limit)), garbageBatch)] {
		s.delete(job)
	}
}

func (s *cronStep) delete(job *batchv1.Job) {
	if job.DeletionTimestamp == nil {
		s.change.delete(job, s.now)
		s.tell(s.change, s.read, report{source: cronJobsBy, reason: "SuccessfulDelete", message: "Deleted job " + job.Name})
	}
}

// warn tells of a problem, whatever becomes of the step.
func (s *cronStep) warn(reason, message string) {
	s.extra = s.trouble(s.read, report{source: cronJobsBy, reason: reason, message: message})
}

// schedule starts a Job if its time has come. Of several times that were missed, only the
// last one counts.
func (s *cronStep) schedule() {
	times, err := resource.ScheduleOf(s.read)
	if err != nil { // the rules were others when it was written
		s.warn("UnparseableSchedule", fmt.Sprintf("unparseable schedule %q: %v", s.read.Spec.Schedule, err))
		return
	}
	if next := times.Next(s.now); !next.IsZero() {
		s.plan.again(next.Sub(s.now))
	}
	since := s.since()
	from := since
	if limit := s.read.Spec.StartingDeadlineSeconds; limit != nil {
		if earliest := s.now.Add(-time.Duration(min(*limit, maxDeadline)) * time.Second); earliest.After(from) {
			from = earliest
		}
	}
	at := times.Last(from, s.now)
	if at.IsZero() {
		if missed := times.Last(since, from); !missed.IsZero() {
			s.warn("MissSchedule", "Missed scheduled time to start a job: "+missed.UTC().Format(time.RFC1123Z))
		}
		return
	}
	if len(s.running) > 0 && s.read.Spec.ConcurrencyPolicy == batchv1.ForbidConcurrent {
		s.warn("JobAlreadyActive", "Not starting job because prior execution is running and concurrency policy is Forbid")
		return
	}
	if times.Missed(from, s.now, manyMissed+1) > manyMissed {
		s.warn("TooManyMissedTimes", fmt.Sprintf("too many missed start times: more than %d. Set or decrease .spec.startingDeadlineSeconds or check clock skew", manyMissed))
	}
	s.start(at, times.Zone)
}

// maxDeadline bounds a deadline, so that it can be counted in nanoseconds.
const maxDeadline = 100 * 365 * 24 * 60 * 60

// since is the time after which runs are still to be started.
func (s *cronStep) since() time.Time {
	since := s.read.CreationTimestamp.Time
	if last := s.read.Status.LastScheduleTime; last != nil {
		since = last.Time
	} else if since.After(s.now) {
		since = s.adjust(since)
	}
	ahead := since.Sub(s.now)
	if ahead <= clockSlack {
		return since
	}
	// It may be the present time that is wrong, as after a boot without a hardware clock. The
	// status stays, so that the last run is not repeated when that is corrected.
	if step := s.steps.Last(); step.To.Before(step.From) && ahead < shortStep {
		return step.To
	}
	now := s.stamp()
	s.next.Status.LastScheduleTime = &now
	return now.Time
}

// start makes the Job of a scheduled time. Its name follows from that time, so there is
// never a second one.
func (s *cronStep) start(at time.Time, zone *time.Location) {
	job := s.newJob(at, zone)
	if stored := s.view.Get(keyOf(job)); stored != nil {
		if !slices.ContainsFunc(slices.Concat(s.running, s.ended), func(j *batchv1.Job) bool { return string(j.UID) == stored.UID }) {
			s.warn("FailedCreate", fmt.Sprintf("Error creating job: %s already exists and has a different owner", job.Name))
			return
		}
		s.next.Status.LastScheduleTime = &metav1.Time{Time: at.UTC()}
		return
	}
	if ns := s.view.Get(fsm.Key{Resource: resNamespaces, Name: job.Namespace}); ns == nil || ns.Deleting {
		return
	}
	if errs := resource.ForObject(job).Validate(job); len(errs) > 0 {
		s.warn("FailedCreate", "Error creating job: "+errs.ToAggregate().Error())
		return
	}
	if err := s.denied(job); err != nil {
		s.warn("FailedCreate", "Error creating job: "+err.Error())
		return
	}
	if s.read.Spec.ConcurrencyPolicy == batchv1.ReplaceConcurrent {
		for _, old := range s.running {
			s.delete(old)
		}
		s.running = nil
	}
	s.change.namespace(job.Namespace).create(job)
	s.running = append(s.running, job)
	s.next.Status.LastScheduleTime = &metav1.Time{Time: at.UTC()}
	s.tell(s.change, s.read, report{source: cronJobsBy, reason: "SuccessfulCreate", message: "Created job " + job.Name})
}

func (s *cronStep) newJob(at time.Time, zone *time.Location) *batchv1.Job {
	template := s.read.Spec.JobTemplate.DeepCopy()
	job := &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Namespace: s.read.Namespace, Name: fmt.Sprintf("%s-%d", s.read.Name, at.Unix()/60),
			Labels: template.Labels, Annotations: template.Annotations,
			OwnerReferences: []metav1.OwnerReference{*metav1.NewControllerRef(s.read, batchv1.SchemeGroupVersion.WithKind("CronJob"))}},
		Spec: template.Spec,
	}
	metav1.SetMetaDataAnnotation(&job.ObjectMeta, batchv1.CronJobScheduledTimestampAnnotation, at.In(zone).Format(time.RFC3339))
	s.born(job)
	return job
}
