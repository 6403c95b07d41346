package controllers

import (
	"math"
	"strconv"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// jobStep is the next step of one Job. The pods are those of the view; the methods that
// start and delete pods keep the numbers up to date.
type jobStep struct {
	*jobs
	read   *batchv1.Job // as it is in the view
	next   *batchv1.Job // as it will be; it differs in its status alone, and shares the rest
	change *change
	extra  []*change // what may fail without the step

	active  []*corev1.Pod
	ended   []*corev1.Pod // and not counted yet
	leaving int           // are being deleted, and have not ended

	// Of an indexed Job: which indexes have succeeded and failed, which have a pod, and
	// which are to be tried again.
	indexed           bool
	succeeded, failed resource.Indexes
	busy              map[int]bool
	retries           map[int]retry
	surplus           []*corev1.Pod // a second pod of an index, or one without a valid index

	ruled *batchv1.JobCondition // the end of the Job, by a rule about one of its pods
}

func newJobStep(j *jobs, job *batchv1.Job) *jobStep {
	next := *job
	next.Status = *job.Status.DeepCopy()
	s := &jobStep{jobs: j, read: job, next: &next, change: &change{}, busy: map[int]bool{}, retries: map[int]retry{},
		indexed: ptr.Deref(job.Spec.CompletionMode, "") == batchv1.IndexedCompletion}
	if s.indexed {
		s.succeeded = j.indexes(job, job.Status.CompletedIndexes)
		if job.Spec.BackoffLimitPerIndex != nil {
			s.failed = j.indexes(job, ptr.Deref(job.Status.FailedIndexes, ""))
		}
	}
	for _, pod := range j.podsOf.by(job) {
		s.sort(pod)
	}
	return s
}

// indexes reads a set of indexes in a Job's status. If somebody has spoilt it, it counts as
// empty, and the indexes run again.
func (j *jobs) indexes(job *batchv1.Job, text string) resource.Indexes {
	x, err := resource.ParseIndexes(text, math.MaxInt32)
	if err != nil {
		j.plan.problem(describe(job, err))
	}
	return x.Below(int(ptr.Deref(job.Spec.Completions, 0)))
}

// sort puts a pod where it belongs.
func (s *jobStep) sort(pod *corev1.Pod) {
	leaving := pod.DeletionTimestamp != nil && !s.stopped(pod)
	if leaving {
		s.leaving++
		if s.patient() {
			s.busy[s.index(pod)] = true
		}
	}
	switch {
	case active(pod):
		index := s.index(pod)
		if s.indexed && (index < 0 || s.busy[index] || s.succeeded.Has(index) || s.failed.Has(index)) {
			s.surplus = append(s.surplus, pod)
			return
		}
		s.active = append(s.active, pod)
		s.busy[index] = true
	case uncounted(pod) && (!leaving || !s.patient()):
		s.ended = append(s.ended, pod)
	}
}

// stopped reports whether nothing of the pod runs any more, as far as anybody can tell.
func (s *jobStep) stopped(pod *corev1.Pod) bool {
	if finished(pod) {
		return true
	}
	node := s.view.Get(fsm.Key{Resource: resNodes, Name: pod.Spec.NodeName})
	return pod.DeletionTimestamp != nil && (ptr.Deref(pod.DeletionGracePeriodSeconds, 0) == 0 || node == nil)
}

// patient Jobs replace a pod only after it has stopped. For others it has failed as soon as
// it is deleted.
func (s *jobStep) patient() bool {
	return ptr.Deref(s.read.Spec.PodReplacementPolicy, "") == batchv1.Failed
}

// index is the completion index of a pod, or -1.
func (s *jobStep) index(pod *corev1.Pod) int {
	n, err := strconv.Atoi(pod.Annotations[batchv1.JobCompletionIndexAnnotation])
	if !s.indexed || err != nil || n < 0 || n >= int(ptr.Deref(s.read.Spec.Completions, 0)) {
		return -1
	}
	return n
}

// decide returns the step as one command.
func (s *jobStep) decide() []*change {
	if s.next.Status.StartTime == nil && !s.suspended() {
		s.start()
	}
	all := s.count()
	if end := s.verdict(); end != nil {
		s.finish(end, all)
	} else if all { // otherwise the next pass goes on counting
		s.resize()
	}
	s.report()
	switch {
	case !apiequality.Semantic.DeepEqual(&s.read.Status, &s.next.Status):
		s.change.update(s.read, s.next)
	case len(s.change.ops) > 0:
		s.change.live(s.read)
	}
	return append([]*change{s.change}, s.extra...)
}

func (s *jobStep) suspended() bool { return ptr.Deref(s.read.Spec.Suspend, false) }

// start begins the time that the Job may take.
func (s *jobStep) start() {
	now := s.stamp()
	s.next.Status.StartTime = &now
}

// report writes the numbers into the status.
func (s *jobStep) report() {
	status := &s.next.Status
	running, leaving := int32(0), int32(s.leaving)
	for _, pod := range s.active {
		if ready(pod) {
			running++
		}
	}
	status.Active, status.Ready, status.Terminating = int32(len(s.active)), &running, &leaving
	if !s.indexed {
		return
	}
	status.Succeeded, status.CompletedIndexes = int32(s.succeeded.Len()), s.succeeded.String()
	if s.read.Spec.BackoffLimitPerIndex != nil {
		text := s.failed.String()
		status.FailedIndexes = &text
	}
}

// condition sets a condition of the Job, and reports whether it is new.
func (s *jobStep) condition(c batchv1.JobCondition) bool {
	c.LastProbeTime, c.LastTransitionTime = s.stamp(), s.stamp()
	for i := range s.next.Status.Conditions {
		if old := &s.next.Status.Conditions[i]; old.Type == c.Type {
			if old.Status == c.Status {
				return false
			}
			*old = c
			return true
		}
	}
	s.next.Status.Conditions = append(s.next.Status.Conditions, c)
	return true
}
