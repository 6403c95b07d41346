package nodeutil

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// VerdictChanged reports whether a change of a Node has brought or ended a verdict against it. The
// versions are those before and after; a Node that was created or removed has one.
func VerdictChanged(versions []*corev1.Node) bool {
	if len(versions) == 2 {
		return wire.VerdictOf(versions[0]) != wire.VerdictOf(versions[1])
	}
	return len(versions) == 1 && wire.VerdictOf(versions[0]) != wire.Reachable
}

// ReturnedAt returns when the latest verdict against a node ended. It is zero if the node has one
// now, or never had one.
func ReturnedAt(node *corev1.Node) time.Time {
	for i := range node.Status.Conditions {
		if c := &node.Status.Conditions[i]; c.Type == wire.ConditionUnreachable && c.Status == corev1.ConditionFalse {
			return c.LastTransitionTime.Time
		}
	}
	return time.Time{}
}
