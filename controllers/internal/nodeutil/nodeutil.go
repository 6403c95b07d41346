// Package nodeutil reads the state of a Node.
package nodeutil

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// ReadyStatus is the status of the node's Ready condition, Unknown if it has none.
func ReadyStatus(node *corev1.Node) corev1.ConditionStatus {
	return ConditionStatus(node, corev1.NodeReady)
}

func ConditionStatus(node *corev1.Node, kind corev1.NodeConditionType) corev1.ConditionStatus {
	for i := range node.Status.Conditions {
		if c := &node.Status.Conditions[i]; c.Type == kind {
			return c.Status
		}
	}
	return corev1.ConditionUnknown
}

// OutOfService reports whether an administrator has declared a node that is not ready to be
// switched off. As in Kubernetes, the taint's value and effect do not matter for that.
func OutOfService(node *corev1.Node) bool {
	return ReadyStatus(node) != corev1.ConditionTrue &&
		slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeOutOfService })
}

// KillTimeout is how long the kernel may take to end all processes of a fenced pod once its
// time is over.
const KillTimeout = 5 * time.Second

func FenceTimeout(lease time.Duration) time.Duration { return (lease + KillTimeout) * 11 / 10 }
