package job

import (
	"fmt"
	"slices"
	"strconv"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// retry is a failed pod of an index that may be tried again. It is counted together with
// the start of its successor, which knows from its annotations how often the index has
// failed.
type retry struct {
	pod      *corev1.Pod
	failures int // that count
	ignored  int // that a rule says to ignore
	counts   bool
}

// count adds the finished pods to the status, and removes their finalizers. It reports whether it
// has counted all of them.
func (s *step) count() (all bool) {
	for _, pod := range s.ended {
		if len(s.change.Ops) >= podcontrol.Batch {
			return false
		}
		if s.countPod(pod) {
			s.change.RemoveFinalizer(pod, batchv1.JobTrackingFinalizer)
		}
	}
	return true
}

// countPod returns false for a pod that is counted with its successor.
func (s *step) countPod(pod *corev1.Pod) bool {
	index := s.index(pod)
	if podutil.Succeeded(pod) {
		if !s.indexed {
			s.updated.Status.Succeeded++
		} else if index >= 0 {
			s.succeeded = s.succeeded.With(index)
		}
		return true
	}
	if !s.isWanted(pod) {
		return true
	}
	action := s.action(pod)
	counts := action != batchv1.PodFailurePolicyActionIgnore
	if limit := s.current.Spec.BackoffLimitPerIndex; limit != nil && index >= 0 && !s.busy[index] && !s.succeeded.Has(index) && !s.failed.Has(index) {
		r := retry{pod: pod, failures: intAnnotation(pod, batchv1.JobIndexFailureCountAnnotation), ignored: intAnnotation(pod, batchv1.JobIndexIgnoredFailureCountAnnotation), counts: counts}
		if counts {
			r.failures++
		} else {
			r.ignored++
		}
		if action == batchv1.PodFailurePolicyActionFailIndex || r.failures > int(*limit) {
			s.failed = s.failed.With(index)
		} else if _, twice := s.retries[index]; !twice {
			s.retries[index] = r
			return false
		}
	}
	if counts {
		s.updated.Status.Failed++
	}
	return true
}

// countRetry counts a pod that was kept for its successor.
func (s *step) countRetry(index int) {
	r, ok := s.retries[index]
	if !ok {
		return
	}
	delete(s.retries, index)
	if r.counts {
		s.updated.Status.Failed++
	}
	s.change.RemoveFinalizer(r.pod, batchv1.JobTrackingFinalizer)
}

// intAnnotation parses an annotation as a count. An invalid one counts as 0.
func intAnnotation(pod *corev1.Pod, annotation string) int {
	n, err := strconv.ParseInt(pod.Annotations[annotation], 10, 32)
	if err != nil {
		return 0
	}
	return int(max(n, 0))
}

// action is what the Job's policy says about a failed pod, by the first rule that matches.
// A rule may end the whole Job.
func (s *step) action(pod *corev1.Pod) batchv1.PodFailurePolicyAction {
	if s.current.Spec.PodFailurePolicy == nil {
		return batchv1.PodFailurePolicyActionCount
	}
	for i := range s.current.Spec.PodFailurePolicy.Rules {
		rule := &s.current.Spec.PodFailurePolicy.Rules[i]
		why := matches(rule, pod)
		if why == "" {
			continue
		}
		if rule.Action == batchv1.PodFailurePolicyActionFailJob && s.policyFailure == nil {
			message := fmt.Sprintf("%s matching %s rule at index %d", why, rule.Action, i)
			if rule.Name != nil && *rule.Name != "" {
				message += fmt.Sprintf(" named %q", *rule.Name)
			}
			s.policyFailure = interimCondition(batchv1.JobFailureTarget, batchv1.JobReasonPodFailurePolicy, message)
		}
		return rule.Action
	}
	return batchv1.PodFailurePolicyActionCount
}

// matches says in what way a pod matches a rule, or "".
func matches(rule *batchv1.PodFailurePolicyRule, pod *corev1.Pod) string {
	if codes := rule.OnExitCodes; codes != nil {
		for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
			ended := c.State.Terminated
			if ended == nil || ended.ExitCode == 0 || codes.ContainerName != nil && *codes.ContainerName != c.Name {
				continue
			}
			if slices.Contains(codes.Values, ended.ExitCode) == (codes.Operator == batchv1.PodFailurePolicyOnExitCodesOpIn) {
				return fmt.Sprintf("Container %s for pod %s/%s failed with exit code %d", c.Name, pod.Namespace, pod.Name, ended.ExitCode)
			}
		}
	}
	for _, pattern := range rule.OnPodConditions {
		if c := podutil.Condition(pod, pattern.Type); c != nil && c.Status == pattern.Status {
			return fmt.Sprintf("Pod %s/%s has condition %s", pod.Namespace, pod.Name, c.Type)
		}
	}
	return ""
}
