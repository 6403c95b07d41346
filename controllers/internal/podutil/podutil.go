// Package podutil reads and sets the status of a Pod.
package podutil

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// Finished is wire.PodFinished.
func Finished(pod *corev1.Pod) bool { return wire.PodFinished(pod) }

// Succeeded reports whether the pod's work is done. Its agent says so before the phase does, which waits
// for the pod's sidecars and its unsent data.
func Succeeded(pod *corev1.Pod) bool {
	if Finished(pod) {
		return pod.Status.Phase == corev1.PodSucceeded
	}
	ready := Condition(pod, corev1.PodReady)
	return ready != nil && ready.Reason == "PodCompleted"
}

// Active is wire.PodActive. Such a pod counts as a replica.
func Active(pod *corev1.Pod) bool { return wire.PodActive(pod) }

// Condition returns the pod's condition of that type, or nil.
func Condition(pod *corev1.Pod, kind corev1.PodConditionType) *corev1.PodCondition {
	for i := range pod.Status.Conditions {
		if pod.Status.Conditions[i].Type == kind {
			return &pod.Status.Conditions[i]
		}
	}
	return nil
}

// Ready is wire.PodReady.
func Ready(pod *corev1.Pod) bool { return wire.PodReady(pod) }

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
