// Package podutil reads and sets the status of a Pod.
package podutil

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Finished reports whether the pod has succeeded or failed.
func Finished(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

// Active reports whether the pod counts as a replica: it has not finished, and is not
// being deleted.
func Active(pod *corev1.Pod) bool { return pod.DeletionTimestamp == nil && !Finished(pod) }

// Condition returns the pod's condition of that type, or nil.
func Condition(pod *corev1.Pod, kind corev1.PodConditionType) *corev1.PodCondition {
	for i := range pod.Status.Conditions {
		if pod.Status.Conditions[i].Type == kind {
			return &pod.Status.Conditions[i]
		}
	}
	return nil
}

// Ready reports whether the pod's Ready condition is true.
func Ready(pod *corev1.Pod) bool {
	c := Condition(pod, corev1.PodReady)
	return c != nil && c.Status == corev1.ConditionTrue
}

// SetCondition sets the condition, and reports whether anything has changed. The
// transition time changes only with the status.
func SetCondition(pod *corev1.Pod, wanted corev1.PodCondition, at metav1.Time) bool {
	wanted.LastTransitionTime = at
	for i := range pod.Status.Conditions {
		c := &pod.Status.Conditions[i]
		if c.Type != wanted.Type {
			continue
		}
		if c.Status == wanted.Status {
			wanted.LastTransitionTime = c.LastTransitionTime
			if c.Reason == wanted.Reason && c.Message == wanted.Message {
				return false
			}
		}
		wanted.ObservedGeneration, wanted.LastProbeTime = c.ObservedGeneration, c.LastProbeTime
		*c = wanted
		return true
	}
	pod.Status.Conditions = append(pod.Status.Conditions, wanted)
	return true
}

// HasRunningContainer reports whether any container runs, by the pod's status.
func HasRunningContainer(pod *corev1.Pod) bool {
	all := slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses, pod.Status.EphemeralContainerStatuses)
	return slices.ContainsFunc(all, func(s corev1.ContainerStatus) bool { return s.State.Running != nil })
}
