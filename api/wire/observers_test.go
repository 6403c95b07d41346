package wire

import (
	"fmt"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func readyNodes(n int) (nodes []*corev1.Node) {
	for i := range n {
		node := &corev1.Node{Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}}}
		node.Name = fmt.Sprint("n", i)
		nodes = append(nodes, node)
	}
	return nodes
}

func TestObserversAndSubjectsAgree(t *testing.T) {
	for _, n := range []int{1, 2, 3, 6, 7, 500} {
		ring := NewObserverRing(readyNodes(n))
		for _, node := range ring.Members() {
			subjects := ring.Subjects(node)
			if want := min(n-1, ObserversPerNode); len(subjects) != want || len(ring.Observers(node)) != want || slices.Contains(subjects, node) {
				t.Fatalf("of %d nodes, %s probes %v, and is probed by %v", n, node, subjects, ring.Observers(node))
			}
			for _, subject := range subjects {
				if !slices.Contains(ring.Observers(subject), node) {
					t.Fatalf("%s probes %s, but is not its observer", node, subject)
				}
			}
		}
	}
}

// Agents and servers of different releases must compute the same ring.
func TestObserverRingOrder(t *testing.T) {
	nodes := readyNodes(6)
	SetVerdict(nodes[0], Unreachable, time.Unix(1, 0))
	SetVerdict(nodes[1], Lost, time.Unix(1, 0))
	nodes[2].Status.Conditions[0].Status = corev1.ConditionUnknown
	if got, want := NewObserverRing(nodes).Members(), []string{"n5", "n0", "n3", "n4"}; !slices.Equal(got, want) {
		t.Errorf("the ring is %v, want %v", got, want)
	}
}

func TestVerdictKeepsItsTransitionTime(t *testing.T) {
	node := readyNodes(1)[0]
	for i, step := range []struct {
		verdict Verdict
		since   int64
	}{{Unreachable, 0}, {Lost, 0}, {Reachable, 2}} {
		SetVerdict(node, step.verdict, time.Unix(int64(i), 0))
		if c := node.Status.Conditions; VerdictOf(node) != step.verdict || len(c) != 2 || c[1].LastTransitionTime.Unix() != step.since {
			t.Errorf("after %s the conditions are %+v", step.verdict, c)
		}
	}
}
