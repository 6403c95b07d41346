package job

import (
	"fmt"
	"maps"
	"math"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
)

// interimCondition returns a FailureTarget or SuccessCriteriaMet condition. The Job has it while
// its pods stop.
func interimCondition(kind batchv1.JobConditionType, reason, message string) *batchv1.JobCondition {
	return &batchv1.JobCondition{Type: kind, Status: corev1.ConditionTrue, Reason: reason, Message: message}
}

// endCondition returns the interim condition with which the Job ends, or nil if it continues. Once
// set, it is final.
func (s *step) endCondition() *batchv1.JobCondition {
	for i := range s.updated.Status.Conditions {
		c := s.updated.Status.Conditions[i]
		if c.Status == corev1.ConditionTrue && (c.Type == batchv1.JobFailureTarget || c.Type == batchv1.JobSuccessCriteriaMet) {
			return &c
		}
	}
	if s.policyFailure != nil {
		return s.policyFailure
	}
	// Success wins over a limit that was reached at the same time.
	if c := s.success(); c != nil {
		return c
	}
	return s.failure()
}

// success returns why the Job has succeeded, or nil. The success policy comes first: its users wait
// for that reason, even if all completions are reached too.
func (s *step) success() *batchv1.JobCondition {
	if c := s.policyMet(); c != nil {
		return c
	}
	done, completions := false, s.current.Spec.Completions
	switch {
	case s.indexed:
		done = s.succeeded.Len() >= int(ptr.Deref(completions, 0))
	case completions == nil: // a work queue: the pods decide when it is empty
		done = s.updated.Status.Succeeded > 0 && len(s.active)+s.terminating == 0
	default:
		done = s.updated.Status.Succeeded >= *completions
	}
	if !done {
		return nil
	}
	return interimCondition(batchv1.JobSuccessCriteriaMet, batchv1.JobReasonCompletionsReached, "Reached expected number of succeeded pods")
}

func (s *step) policyMet() *batchv1.JobCondition {
	if s.current.Spec.SuccessPolicy == nil {
		return nil
	}
	for i, rule := range s.current.Spec.SuccessPolicy.Rules {
		have, enough := s.succeeded.Len(), math.MaxInt
		if rule.SucceededIndexes != nil {
			wanted := s.indexes(s.current, *rule.SucceededIndexes)
			have, enough = s.succeeded.Common(wanted), wanted.Len()
		}
		if have >= int(ptr.Deref(rule.SucceededCount, int32(min(enough, math.MaxInt32)))) {
			return interimCondition(batchv1.JobSuccessCriteriaMet, batchv1.JobReasonSuccessPolicy, fmt.Sprintf("Matched rules at index %d", i))
		}
	}
	return nil
}

func (s *step) failure() *batchv1.JobCondition {
	spec := &s.current.Spec
	failed := func(reason, message string) *batchv1.JobCondition {
		return interimCondition(batchv1.JobFailureTarget, reason, message)
	}
	if s.updated.Status.Failed > ptr.Deref(spec.BackoffLimit, math.MaxInt32) || s.pastBackoffLimitOnFailure() {
		return failed(batchv1.JobReasonBackoffLimitExceeded, "Job has reached the specified backoff limit")
	}
	if limit := spec.ActiveDeadlineSeconds; limit != nil && !s.suspended() && !resource.JobIs(s.current, batchv1.JobSuspended) {
		used := s.Elapsed(s.updated.Status.StartTime.Time)
		if int64(used.Seconds()) >= *limit {
			return failed(batchv1.JobReasonDeadlineExceeded, "Job was active longer than specified deadline")
		}
		s.plan.RequeueAfter(plan.Seconds(int32(min(*limit, math.MaxInt32))) - used)
	}
	if spec.BackoffLimitPerIndex == nil || s.failed.Len() == 0 {
		return nil
	}
	if most := spec.MaxFailedIndexes; most != nil && s.failed.Len() > int(*most) {
		return failed(batchv1.JobReasonMaxFailedIndexesExceeded, "Job has exceeded the specified maximal number of failed indexes")
	}
	if s.succeeded.Len()+s.failed.Len() >= int(ptr.Deref(spec.Completions, 0)) {
		return failed(batchv1.JobReasonFailedIndexes, "Job has failed indexes")
	}
	return nil
}

// pastBackoffLimitOnFailure reports whether the restarts of containers have reached the backoff
// limit.
func (s *step) pastBackoffLimitOnFailure() bool {
	if s.current.Spec.Template.Spec.RestartPolicy != corev1.RestartPolicyOnFailure {
		return false
	}
	sum := int64(0)
	for _, pod := range s.active {
		for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
			sum += int64(c.RestartCount)
		}
	}
	return sum > 0 && sum >= int64(ptr.Deref(s.current.Spec.BackoffLimit, math.MaxInt32))
}

// finish stops what still runs. When all pods have stopped and are counted, the Job is
// Complete or Failed.
func (s *step) finish(end *batchv1.JobCondition, all bool) {
	s.setCondition(*end)
	for _, pod := range slices.Concat(s.active, s.surplus, s.awaited) {
		if len(s.change.Ops) >= podcontrol.Batch {
			return
		}
		s.cutOff(pod, end)
	}
	s.active, s.surplus = nil, nil
	for _, index := range slices.Sorted(maps.Keys(s.retries)) {
		if len(s.change.Ops) >= podcontrol.Batch {
			return
		}
		s.countRetry(index)
	}
	if !all || s.terminating+s.sending > 0 {
		return
	}
	last := *end
	if end.Type == batchv1.JobSuccessCriteriaMet {
		now := s.Timestamp()
		last.Type, s.updated.Status.CompletionTime = batchv1.JobComplete, &now
		s.RecordEvent(s.change, s.current, plan.Event{Source: eventSource, Reason: "Completed", Message: "Job completed"})
		s.forgetFailure(s.change, s.current)
	} else {
		last.Type = batchv1.JobFailed
		message := fmt.Sprintf("%s. For the output of its pods, run: sheepctl postmortem job/%s -n %s", end.Message, s.current.Name, s.current.Namespace)
		s.RecordEvent(s.change, s.current, plan.Event{Source: eventSource, Reason: end.Reason, Message: message, Warning: true})
	}
	s.setCondition(last)
}

// cutOff stops a pod of a Job that ends. The pod counts as failed if the Job fails, whatever its exit code will be.
func (s *step) cutOff(pod *corev1.Pod, end *batchv1.JobCondition) {
	if end.Type == batchv1.JobFailureTarget && uncounted(pod) && s.isWanted(pod) {
		s.updated.Status.Failed++
	}
	if pod.DeletionTimestamp != nil {
		s.change.RemoveFinalizer(pod, batchv1.JobTrackingFinalizer)
		return
	}
	s.change.Delete(withoutFinalizer(pod), s.Now)
	s.terminating++
}
