package statefulset

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// startTimeout is how long a pod may be unready, beyond what its probes allow, before a rollout gives up on it.
const startTimeout = 30 * time.Minute

// stuck reports whether a rollout may replace a pod without waiting until it is ready. Being unready is not
// enough: a database may be replaying its log, and would have to begin again.
func (s *statefulSet) stuck(pod *corev1.Pod) bool {
	if podutil.Ready(pod) || podutil.NodeNotReady(pod) {
		return false
	}
	if pod.Status.Phase == corev1.PodPending && len(containerStatuses(pod)) == 0 {
		return true // no node has begun it, so nothing is interrupted
	}
	if hasFailed(pod) {
		return true
	}
	left := overdueAfter(pod) - s.unreadyFor(pod)
	if left > 0 {
		s.plan.RequeueAfter(left)
	}
	return left <= 0
}

// replaceIfStuck deletes an unready pod of an earlier template, or says why the rollout waits for it.
func (s *statefulSet) replaceIfStuck(pod *corev1.Pod) {
	if s.stuck(pod) {
		s.delete(nil, pod)
		return
	}
	if s.warned || podutil.NodeNotReady(pod) {
		return
	}
	s.warned = true
	message := fmt.Sprintf("The rollout waits for pod %s, which may still be starting. It is replaced when it is ready, "+
		"fails, or has been unready for %v. To replace it now, delete it", pod.Name, overdueAfter(pod))
	s.plan.Add(s.WarnBlocked(s.set, plan.Event{Source: eventSource, Reason: "RolloutWaiting", Message: message}))
}

func containerStatuses(pod *corev1.Pod) []corev1.ContainerStatus {
	return slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
}

// hasFailed reports whether a container is down after a failure, and no other one is starting. An exporter, for
// example, may crash only because its database is not up yet.
func hasFailed(pod *corev1.Pod) bool {
	starting := func(c corev1.ContainerStatus) bool { return c.State.Running != nil && !c.Ready }
	all := containerStatuses(pod)
	return slices.ContainsFunc(all, isDown) && !slices.ContainsFunc(all, starting)
}

// isDown reports whether a container has crashed or cannot start. One that runs again may be recovering, as after
// a power cut. If it is in a crash loop, it will soon be down again.
func isDown(c corev1.ContainerStatus) bool {
	switch state := c.State; {
	case state.Running != nil:
		return false
	case state.Waiting != nil:
		return state.Waiting.Reason != "ContainerCreating" && state.Waiting.Reason != "PodInitializing"
	case state.Terminated != nil:
		return state.Terminated.ExitCode != 0
	}
	return c.RestartCount > 0
}

// overdueAfter is startTimeout, and the longest time that a container's probes give it to start.
func overdueAfter(pod *corev1.Pod) time.Duration {
	const year = 365 * 24 * 60 * 60 // a limit that fits a time.Duration
	seconds := int64(0)
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		if p := c.StartupProbe; p != nil {
			seconds = max(seconds, int64(p.InitialDelaySeconds)+int64(p.FailureThreshold)*int64(p.PeriodSeconds))
		}
		for _, p := range []*corev1.Probe{c.ReadinessProbe, c.LivenessProbe} {
			if p != nil {
				seconds = max(seconds, int64(p.InitialDelaySeconds))
			}
		}
	}
	return startTimeout + time.Duration(min(seconds, year))*time.Second
}

// unreadyFor leaves out the time before a container's start, which the pod may have spent waiting for its node. A
// restart after a crash gives no more time.
func (s *statefulSet) unreadyFor(pod *corev1.Pod) time.Duration {
	since := pod.CreationTimestamp.Time
	if ready := podutil.Condition(pod, corev1.PodReady); ready != nil && !ready.LastTransitionTime.IsZero() {
		since = ready.LastTransitionTime.Time
	}
	for _, c := range containerStatuses(pod) {
		last := c.LastTerminationState.Terminated
		crashed := last != nil && last.ExitCode != 0 && last.Reason != "ContainerStatusUnknown"
		if running := c.State.Running; running != nil && !crashed && running.StartedAt.After(since) {
			since = running.StartedAt.Time
		}
	}
	if elapsed := s.Elapsed(since); elapsed >= -plan.MaxClockSkew {
		return elapsed
	}
	return s.Elapsed(pod.CreationTimestamp.Time) // its node's clock is ahead
}
