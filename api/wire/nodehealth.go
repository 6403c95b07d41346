package wire

import corev1 "k8s.io/api/core/v1"

const (
	// ConditionAvoided is on a Node whose machine responds, but whose agent or pods may not. The leader writes it.
	// While it is true, Services use the node's pods only if they have no others.
	ConditionAvoided corev1.NodeConditionType = "AvoidedByServices"
	// ReasonSilent is the reason of ConditionAvoided while the servers do not hear the agent. The condition is
	// false if the pods probably still serve.
	ReasonSilent = "AgentSilent"
)

// NodeHealth is the one reading of whether a node works. It sums up the conditions that the leader and the
// agent have written. No value proves that a pod has stopped: only a fencing lease does.
type NodeHealth string

// The readings, from the best to the worst.
const (
	// NodeHealthy is the only reading with which a node gets a VIP, a copy of a volume or a backup task.
	NodeHealthy NodeHealth = "healthy"
	// NodeSilent means that the agent is not heard. Its pods keep their traffic.
	NodeSilent NodeHealth = "silent"
	// NodeFrozen is NodeSilent with evidence that the pods do not serve either.
	NodeFrozen NodeHealth = "frozen"
	// NodeDown means that the node is not Ready, or has a Verdict against it.
	NodeDown NodeHealth = "down"
)

// HealthOf returns the reading of a node.
func HealthOf(node *corev1.Node) NodeHealth {
	if !NodeReady(node) || VerdictOf(node) != Reachable {
		return NodeDown
	}
	switch avoided := NodeCondition(node, ConditionAvoided); {
	case avoided.Reason != ReasonSilent:
		return NodeHealthy
	case avoided.Status == corev1.ConditionTrue:
		return NodeFrozen
	default:
		return NodeSilent
	}
}

// Serves reports whether visitors may be sent to the node. Its pods and its proxy outlive its agent.
func (h NodeHealth) Serves() bool { return h == NodeHealthy || h == NodeSilent }

// NodeReady reports whether the node's Ready condition is true. That lasts long after a failure: see HealthOf.
func NodeReady(node *corev1.Node) bool {
	return NodeCondition(node, corev1.NodeReady).Status == corev1.ConditionTrue
}

// NodeCondition returns the node's condition of that type, or a zero condition.
func NodeCondition(node *corev1.Node, kind corev1.NodeConditionType) corev1.NodeCondition {
	for i := range node.Status.Conditions {
		if node.Status.Conditions[i].Type == kind {
			return node.Status.Conditions[i]
		}
	}
	return corev1.NodeCondition{}
}
