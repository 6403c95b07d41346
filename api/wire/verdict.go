package wire

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ConditionUnreachable is the Node condition that holds the early verdict. The leader writes it.
// A node that was never judged has none.
const ConditionUnreachable corev1.NodeConditionType = "Unreachable"

// Verdict is what the leader has concluded from the probes of a node's machine. It comes long before
// the node is NotReady, so only steps that are cheap to undo follow from it. Its value is the reason
// of ConditionUnreachable.
type Verdict string

// The verdicts, in the order of their stages.
const (
	// Reachable also stands for a node of which nothing is known.
	Reachable Verdict = "Reachable"
	// Unreachable takes the node's pods out of Services, and moves its VIPs.
	Unreachable Verdict = "Unreachable"
	// Lost also lets ReplicaSets create replacements.
	Lost Verdict = "Lost"
)

var verdictMessages = map[Verdict]string{
	Reachable:   "The machine responds again",
	Unreachable: "The machine does not respond to other nodes or to the servers; Services and VIPs avoid it",
	Lost:        "The machine does not respond to other nodes or to the servers; its stateless pods get replacements",
}

// VerdictOf returns the verdict on a node.
func VerdictOf(node *corev1.Node) Verdict {
	for i := range node.Status.Conditions {
		switch c := &node.Status.Conditions[i]; {
		case c.Type != ConditionUnreachable || c.Status != corev1.ConditionTrue:
		case c.Reason == string(Lost):
			return Lost
		default:
			return Unreachable
		}
	}
	return Reachable
}

// SetVerdict writes the verdict into the node's conditions.
func SetVerdict(node *corev1.Node, v Verdict, now time.Time) {
	at := metav1.NewTime(now.UTC().Truncate(time.Second))
	c := corev1.NodeCondition{Type: ConditionUnreachable, Status: corev1.ConditionTrue, Reason: string(v), Message: verdictMessages[v],
		LastHeartbeatTime: at, LastTransitionTime: at}
	if v == Reachable {
		c.Status = corev1.ConditionFalse
	}
	isVerdict := func(c corev1.NodeCondition) bool { return c.Type == ConditionUnreachable }
	if i := slices.IndexFunc(node.Status.Conditions, isVerdict); i >= 0 && node.Status.Conditions[i].Status == c.Status {
		c.LastTransitionTime = node.Status.Conditions[i].LastTransitionTime
	}
	node.Status.Conditions = append(slices.DeleteFunc(slices.Clone(node.Status.Conditions), isVerdict), c)
}

// MaxProbeResults is how many results one heartbeat may carry.
const MaxProbeResults = 16

// ProbeResult is what an observer knows about a node that does not respond to its probes. A
// heartbeat lists no result for the nodes that respond.
type ProbeResult struct {
	Node  string     `json:"node"`
	State ProbeState `json:"state"`
	// Silence is the time since the first probe without a response.
	Silence time.Duration `json:"silence,omitempty"`
}

// ProbeState says how much a node's silence means.
type ProbeState string

// Only ProbeFailed is a vote against the node.
const (
	// ProbeUnknown means that the node has never responded to this observer. The network may drop ICMP.
	ProbeUnknown ProbeState = "unknown"
	// ProbeSuspect means that the timeout has not passed yet, or that the observer doubts its own network.
	ProbeSuspect ProbeState = "suspect"
	// ProbeFailed means that the timeout has passed.
	ProbeFailed ProbeState = "failed"
)

// ProbeReport is the newest list of results of one observer. The server that receives it sets
// Observer and Age.
type ProbeReport struct {
	Observer string        `json:"observer,omitempty"`
	Age      time.Duration `json:"age,omitempty"`
	Results  []ProbeResult `json:"results,omitempty"`
}
