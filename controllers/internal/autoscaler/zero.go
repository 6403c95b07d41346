package autoscaler

import (
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
)

// paused reports whether somebody else has scaled the target to zero, which turns autoscaling off.
func (a *autoscaler) paused() bool { return a.replicas == 0 && !a.scaledToZero() }

// scaledToZero reports whether the autoscaler itself has removed the last replica. The condition is
// written in the same command as the replica count, so a new leader cannot mistake that for a pause.
func (a *autoscaler) scaledToZero() bool {
	for _, c := range a.current.Status.Conditions {
		if c.Type == autoscalingv2.ScaledToZero {
			return c.Status == corev1.ConditionTrue
		}
	}
	return false
}

// setScaledToZero sets the condition. An autoscaler that has never scaled to zero gets none.
func (a *autoscaler) setScaledToZero(zero bool) {
	const kind = autoscalingv2.ScaledToZero
	switch {
	case zero:
		a.setCondition(kind, corev1.ConditionTrue, "ScaledToZero", "no metric asks for a replica")
	case a.scaledToZero():
		a.setCondition(kind, corev1.ConditionFalse, "NotScaledToZero", "the target has replicas again")
	}
}
