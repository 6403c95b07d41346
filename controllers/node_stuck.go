package controllers

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"
)

// stuckPodMinAge paces an owner whose template names the node: its next pod is stuck there again.
const stuckPodMinAge = 15 * time.Second

// moveStuckPods deletes the pods that wait on a node that can start none, so that their owners
// replace them on other nodes. Pods that run stay. So do all of them if no other node takes pods:
// they would only lose their emptyDir volumes.
func (n *nodeWork) moveStuckPods(node *corev1.Node) {
	at := slices.IndexFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == taintCannotStart })
	if at < 0 || nodeReady(node) != corev1.ConditionTrue || !slices.ContainsFunc(n.allNodes(), takesPods) {
		return
	}
	tolerates := func(t corev1.Toleration) bool {
		return t.ToleratesTaint(klog.Background(), &node.Spec.Taints[at], false)
	}
	for _, pod := range n.podsOn(node.Name) {
		owner := controllerOf(pod)
		if owner == nil || owner.Kind == "DaemonSet" || pod.DeletionTimestamp != nil || !awaitsStart(pod) || slices.ContainsFunc(pod.Spec.Tolerations, tolerates) {
			continue
		}
		if age := n.now.Sub(pod.CreationTimestamp.Time); age >= 0 && age < stuckPodMinAge {
			n.plan.again(stuckPodMinAge - age)
			continue
		}
		why := "node " + node.Name + " cannot start pods"
		marked := pod.DeepCopy()
		setPodCondition(marked, corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: "DeletionByTaintManager", Message: why}, n.stamp())
		c := (&change{}).live(node).delete(marked, n.now)
		n.tell(c, pod, report{source: evictedBy, reason: "TaintManagerEviction", message: "Deleting the pod: " + why})
		n.plan.add(c)
	}
}

func takesPods(node *corev1.Node) bool {
	return nodeReady(node) == corev1.ConditionTrue && !node.Spec.Unschedulable && nodeCondition(node, conditionCannotStart) != corev1.ConditionTrue
}

// awaitsStart reports whether the pod needs its node to start a container now.
func awaitsStart(pod *corev1.Pod) bool {
	if pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed || ready(pod) {
		return false
	}
	running := false
	for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if w := s.State.Waiting; w != nil && w.Reason != "PodInitializing" {
			return true
		}
		running = running || s.State.Running != nil
	}
	return !running
}
