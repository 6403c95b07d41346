package job

import (
	"math"
	"strconv"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// step is the next step of one Job. The pods are those of the view; the methods that
// start and delete pods keep the numbers up to date.
type step struct {
	*pass
	current *batchv1.Job // as it is in the view
	updated *batchv1.Job // as it will be; it differs in its status alone, and shares the rest
	change  *plan.Change
	extra   []*plan.Change // what may fail without the step

	active      []*corev1.Pod
	ended       []*corev1.Pod // and not counted yet
	terminating int           // are being deleted, and have not ended
	awaited     []*corev1.Pod // those of them that are counted when they end
	sending     int           // have succeeded, and are counted, but their sidecars or unsent data remain
	// exclusive says that no pod starts in the place of a terminating one; see resource.ForbidsOverlap.
	exclusive bool

	// Of an indexed Job: which indexes have succeeded and failed, which have a pod, and
	// which are to be tried again.
	indexed           bool
	succeeded, failed resource.Indexes
	busy              map[int]bool
	stopping          map[int]bool // has a terminating pod
	retries           map[int]retry
	surplus           []*corev1.Pod // a second pod of an index, or one without a valid index

	policyFailure *batchv1.JobCondition // set if the pod failure policy fails the Job
}

func newStep(j *pass, job *batchv1.Job) *step {
	next := *job
	next.Status = *job.Status.DeepCopy()
	s := &step{pass: j, current: job, updated: &next, change: &plan.Change{}, busy: map[int]bool{}, retries: map[int]retry{},
		stopping: map[int]bool{}, indexed: ptr.Deref(job.Spec.CompletionMode, "") == batchv1.IndexedCompletion}
	exclusive, err := resource.ForbidsOverlap(j.Decoder, j.View, job)
	if err != nil {
		j.plan.AddProblem(plan.ObjectError(job, err))
	}
	s.exclusive = exclusive || err != nil
	if s.indexed {
		s.succeeded = j.indexes(job, job.Status.CompletedIndexes)
		if job.Spec.BackoffLimitPerIndex != nil {
			s.failed = j.indexes(job, ptr.Deref(job.Status.FailedIndexes, ""))
		}
	}
	for _, pod := range j.podsOf.By(job) {
		s.classify(pod)
	}
	return s
}

// indexes parses a set of indexes in a Job's status. An invalid one counts as empty, and the
// indexes run again.
func (j *pass) indexes(job *batchv1.Job, text string) resource.Indexes {
	x, err := resource.ParseIndexes(text, math.MaxInt32)
	if err != nil {
		j.plan.AddProblem(plan.ObjectError(job, err))
	}
	return x.Below(int(ptr.Deref(job.Spec.Completions, 0)))
}

// classify adds a pod to the active, surplus, terminating or finished ones.
func (s *step) classify(pod *corev1.Pod) {
	if podutil.Succeeded(pod) && !s.stopped(pod) { // no deletion or deadline can undo its work
		s.sending++
		if uncounted(pod) {
			s.ended = append(s.ended, pod)
		}
		return
	}
	terminating := pod.DeletionTimestamp != nil && !s.stopped(pod)
	if terminating {
		s.terminating++
		s.stopping[s.index(pod)] = true
		if s.waitsForTermination() {
			s.busy[s.index(pod)] = true
		}
	}
	switch {
	case podutil.Active(pod):
		index := s.index(pod)
		if s.indexed && (index < 0 || s.busy[index] || s.succeeded.Has(index) || s.failed.Has(index)) {
			s.surplus = append(s.surplus, pod)
			return
		}
		s.active = append(s.active, pod)
		s.busy[index] = true
	case uncounted(pod) && (!terminating || !s.waitsForTermination()):
		s.ended = append(s.ended, pod)
	case uncounted(pod):
		s.awaited = append(s.awaited, pod)
	}
}

// stopped reports whether nothing of the pod runs any more, as far as anybody can tell.
func (s *step) stopped(pod *corev1.Pod) bool {
	if podutil.Finished(pod) {
		return true
	}
	node := s.View.Get(fsm.Key{Resource: res.Nodes, Name: pod.Spec.NodeName})
	return pod.DeletionTimestamp != nil && (ptr.Deref(pod.DeletionGracePeriodSeconds, 0) == 0 || node == nil)
}

// waitsForTermination reports whether the Job replaces a pod only after it has stopped. Otherwise a
// pod counts as failed as soon as it is deleted.
func (s *step) waitsForTermination() bool {
	return ptr.Deref(s.current.Spec.PodReplacementPolicy, "") == batchv1.Failed
}

// index is the completion index of a pod, or -1.
func (s *step) index(pod *corev1.Pod) int {
	n, err := strconv.Atoi(pod.Annotations[batchv1.JobCompletionIndexAnnotation])
	if !s.indexed || err != nil || n < 0 || n >= int(ptr.Deref(s.current.Spec.Completions, 0)) {
		return -1
	}
	return n
}

// isWanted is false for a pod whose index the Job does not have, as after it was scaled down.
func (s *step) isWanted(pod *corev1.Pod) bool { return !s.indexed || s.index(pod) >= 0 }

// decide returns the step as one command.
func (s *step) decide() []*plan.Change {
	if s.updated.Status.StartTime == nil && !s.suspended() {
		s.start()
	}
	all := s.count()
	if end := s.endCondition(); end != nil {
		s.finish(end, all)
	} else if all { // otherwise the next pass goes on counting
		s.manageParallelism()
	}
	s.updateStatus()
	switch {
	case !apiequality.Semantic.DeepEqual(&s.current.Status, &s.updated.Status):
		s.change.Update(s.current, s.updated)
	case len(s.change.Ops) > 0:
		s.change.IfLive(s.current)
	}
	return append([]*plan.Change{s.change}, s.extra...)
}

// observe is the step of a Job that is being deleted. Its status shows which pods are left.
func (s *step) observe() *plan.Change {
	s.updateStatus()
	return s.change.UpdateIfChanged(s.current, s.updated)
}

func (s *step) suspended() bool { return ptr.Deref(s.current.Spec.Suspend, false) }

// start sets the start time, from which activeDeadlineSeconds counts.
func (s *step) start() {
	now := s.Timestamp()
	s.updated.Status.StartTime = &now
}

// updateStatus writes the numbers into the status.
func (s *step) updateStatus() {
	status := &s.updated.Status
	running, terminating := int32(0), int32(s.terminating)
	for _, pod := range s.active {
		if podutil.Ready(pod) {
			running++
		}
	}
	status.Active, status.Ready, status.Terminating = int32(len(s.active)), &running, &terminating
	if !s.indexed {
		return
	}
	status.Succeeded, status.CompletedIndexes = int32(s.succeeded.Len()), s.succeeded.String()
	if s.current.Spec.BackoffLimitPerIndex != nil {
		text := s.failed.String()
		status.FailedIndexes = &text
	}
}

// setCondition sets a condition of the Job, and reports whether it is new.
func (s *step) setCondition(c batchv1.JobCondition) bool {
	c.LastProbeTime, c.LastTransitionTime = s.Timestamp(), s.Timestamp()
	for i := range s.updated.Status.Conditions {
		if old := &s.updated.Status.Conditions[i]; old.Type == c.Type {
			if old.Status == c.Status {
				return false
			}
			*old = c
			return true
		}
	}
	s.updated.Status.Conditions = append(s.updated.Status.Conditions, c)
	return true
}
