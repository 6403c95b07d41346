package podutil

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// HasRun reports whether a container of the pod has started on its node.
func HasRun(pod *corev1.Pod) bool {
	ran := func(s corev1.ContainerStatus) bool {
		return s.RestartCount > 0 || s.State.Running != nil || s.State.Terminated != nil || s.LastTerminationState.Terminated != nil
	}
	return pod.Status.Phase == corev1.PodRunning || slices.ContainsFunc(pod.Status.InitContainerStatuses, ran) || slices.ContainsFunc(pod.Status.ContainerStatuses, ran)
}
