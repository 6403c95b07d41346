// Package nodeutil reads the state of a Node.
package nodeutil

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// ReadyStatus is the status of the node's Ready condition, Unknown if it has none.
func ReadyStatus(node *corev1.Node) corev1.ConditionStatus {
	return ConditionStatus(node, corev1.NodeReady)
}

// ConditionStatus returns the status of a condition of the node, Unknown if it has none.
func ConditionStatus(node *corev1.Node, kind corev1.NodeConditionType) corev1.ConditionStatus {
	return cmp.Or(wire.NodeCondition(node, kind).Status, corev1.ConditionUnknown)
}

// OutOfService reports whether an administrator has declared a node that is not ready to be
// switched off. As in Kubernetes, the taint's value and effect do not matter for that.
func OutOfService(node *corev1.Node) bool {
	return ReadyStatus(node) != corev1.ConditionTrue &&
		slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeOutOfService })
}

// OutOfServiceCommand returns the command with which an administrator declares that.
func OutOfServiceCommand(node string) string {
	return "sheepctl taint node " + node + " " + corev1.TaintNodeOutOfService + "=nodeshutdown:NoExecute"
}

// KillTimeout is how long the kernel may take to kill all processes of a fenced pod after its lease
// has expired.
const KillTimeout = 5 * time.Second

// FenceTimeout returns the heartbeat age of a node at which a pod with this fencing lease must have
// stopped. It adds 10% for clocks that run at different rates.
func FenceTimeout(lease time.Duration) time.Duration { return (lease + KillTimeout) * 11 / 10 }
