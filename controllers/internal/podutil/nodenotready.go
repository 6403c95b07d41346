package podutil

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// ReasonNodeNotReady is that of the Ready condition of a pod whose node was lost while the pod was ready.
const ReasonNodeNotReady = "NodeNotReady"

// NodeNotReady reports whether only the loss of its node makes a pod unready. It may be running well.
func NodeNotReady(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status != corev1.ConditionTrue && c.Reason == ReasonNodeNotReady
	})
}

// ReasonEvictedByNode is that of the DisruptionTarget condition of a pod that the node controller has deleted.
const ReasonEvictedByNode = "DeletionByTaintManager"

// EvictedByNode reports whether the node controller has deleted the pod.
func EvictedByNode(pod *corev1.Pod) bool {
	c := Condition(pod, corev1.DisruptionTarget)
	return pod.DeletionTimestamp != nil && c != nil && c.Reason == ReasonEvictedByNode
}
