package workload

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

const (
	// slowStart is the time for a step of a start that nothing can be compared with: an init container, or
	// the start of a workload's first pods.
	slowStart = 5 * time.Minute
	// defaultDeadline is the default of progressDeadlineSeconds. A longer deadline replaces slowStart.
	defaultDeadline = 10 * time.Minute
	// statusDelay is how long after a start the status may first say that the object is not ready.
	statusDelay = 3 * time.Second
)

// lastStart is when the newest of the running containers started, or zero.
func lastStart(containers []corev1.ContainerStatus) (last time.Time) {
	for i := range containers {
		if running := containers[i].State.Running; running != nil {
			last = later(last, running.StartedAt.Time)
		}
	}
	return last
}

// startupTime is how long the containers of a ready pod took to become ready. It is 0 if that is not known.
func startupTime(p *corev1.Pod) time.Duration {
	took := conditionOf(p, corev1.PodReady).LastTransitionTime.Sub(lastStart(p.Status.ContainerStatuses))
	if took < 0 || took > slowStart { // it has been unready in between
		return 0
	}
	return took
}

// readStart finds the step that a pod on a node has reached, and when that step began.
func (y *symptom) readStart(p *corev1.Pod) {
	y.since = later(y.created, lastStart(p.Status.ContainerStatuses))
	for _, c := range p.Status.InitContainerStatuses {
		if c.State.Terminated != nil {
			y.since = later(y.since, c.State.Terminated.FinishedAt.Time)
		}
	}
	if p.Status.Phase == corev1.PodRunning {
		y.stage = probing
		changed := conditionOf(p, corev1.PodReady).LastTransitionTime.Time
		if y.setBack = changed.Sub(y.since) > statusDelay; y.setBack {
			y.wellUntil = changed
		}
	} else {
		y.stage = creating
	}
	for _, c := range p.Status.InitContainerStatuses {
		if c.State.Running != nil && !c.Ready && lastStart(p.Status.ContainerStatuses).IsZero() {
			y.stage = initializing
			y.since = later(y.since, c.State.Running.StartedAt.Time)
			y.detail = "init container " + c.Name + " still runs"
			y.setBack = false
		}
	}
	if slices.ContainsFunc(slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses), retries) {
		y.since = y.created
		y.setBack = true
	}
}

// retries reports whether a container runs again after a start that failed, and is not ready yet.
func retries(c corev1.ContainerStatus) bool {
	last := c.LastTerminationState.Terminated
	return !c.Ready && c.State.Running != nil && crashed(last) && last.FinishedAt.Sub(last.StartedAt.Time) < longRun
}

// isFirst reports whether a pod of that date belongs to the workload's first start.
func (t *tally) isFirst(created time.Time) bool {
	return t.neverAvailable || created.Sub(t.created) < startGrace
}

// ExcusesOutage reports whether a pod's start is a good reason for its Service to have no endpoint. A slow start is
// no fault of the workload, but visitors who were served before wait all the same.
func (r Result) ExcusesOutage(p *corev1.Pod) bool {
	t := r.survey.owner(p.Namespace, p.OwnerReferences)
	return t == nil || t.isFirst(p.CreationTimestamp.Time) || r.survey.now.Sub(lastChange(p)) <= grace(p)
}

// startLimit is how long a pod may stay in its step without an error to show for it.
func (t *tally) startLimit(y *symptom) time.Duration {
	slow := max(slowStart, y.grace)
	if deadline := time.Duration(t.object.Spec.ProgressDeadlineSeconds) * time.Second; deadline > defaultDeadline {
		slow = max(slow, deadline)
	}
	switch {
	case y.setBack:
		return y.grace
	case y.stage == initializing && t.Kind == "Job": // that may be most of its work
		return max(slow, longJob)
	case y.stage == initializing, t.isFirst(y.created), y.stage == creating && t.Ready > 0:
		return slow
	}
	return y.grace + 2*t.startup
}
