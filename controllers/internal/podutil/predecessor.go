package podutil

import corev1 "k8s.io/api/core/v1"

// ReasonAwaitsPredecessor is that of the PodScheduled condition of an only replica that must run beside its data, and
// fits there only once its predecessor has ended. It is not Unschedulable, for which autoscalers would add nodes.
const ReasonAwaitsPredecessor = "WaitingForOldPod"

// AwaitsPredecessor reports whether a pod waits for that reason.
func AwaitsPredecessor(pod *corev1.Pod) bool {
	scheduled := Condition(pod, corev1.PodScheduled)
	return Active(pod) && scheduled != nil && scheduled.Reason == ReasonAwaitsPredecessor
}
