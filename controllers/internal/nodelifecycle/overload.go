package nodelifecycle

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
)

// Overloaded servers miss the heartbeats of healthy nodes. Marking those NotReady would take their pods
// out of Services, and add writes to the load. So the heartbeat timeout widens with the servers' own.

const (
	// minOverdue is how many nodes must be overdue at once. Overload hits many; a machine fails alone.
	minOverdue = 3
	// maxScale limits the wider timeout. Each restart of a server resets the ages, and a dead node must still reach it.
	maxScale = 4
)

// missesHeartbeats reports whether the servers respond late, and several nodes are overdue.
func (n *pass) missesHeartbeats(nodes []*corev1.Node) bool {
	if n.TimeoutScale <= 1 {
		return false
	}
	overdue := 0
	for _, node := range nodes {
		if node.DeletionTimestamp == nil && n.NodeAge(node) >= n.Config.NodeMonitorGrace/2 && !n.knownLost(node) {
			overdue++
		}
	}
	return overdue >= minOverdue
}

// knownLost reports whether a node is NotReady already, or the other nodes cannot reach it either.
func (n *pass) knownLost(node *corev1.Node) bool {
	return nodeutil.ReadyStatus(node) == corev1.ConditionUnknown || n.Index().IsUnreachable(node.Name)
}

// heartbeatTimeout is the heartbeat age at which a node becomes NotReady.
func (n *pass) heartbeatTimeout(node *corev1.Node) time.Duration {
	if n.overloaded && !n.knownLost(node) {
		return n.Config.NodeMonitorGrace * time.Duration(min(n.TimeoutScale, maxScale))
	}
	return n.Config.NodeMonitorGrace
}
