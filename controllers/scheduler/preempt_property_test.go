package scheduler

import (
	"fmt"
	"math/rand/v2"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// TestPreemptBreaksNoBudgetWithoutNeed: in small clusters at random, no budget goes below its
// minimum while some pods on some node could leave that keeps them all.
func TestPreemptBreaksNoBudgetWithoutNeed(t *testing.T) {
	broke := 0
	for seed := range uint64(3000) {
		random := rand.New(rand.NewPCG(seed, 5))
		var nodes []*corev1.Node
		var pods []*corev1.Pod
		for i := range 1 + random.IntN(3) {
			name := fmt.Sprint("n", i)
			nodes = append(nodes, testNode(name))
			for left := 4; left > 0; { // halves of a core
				size := 1 + random.IntN(left)
				left -= size
				pods = append(pods, testPod(named(fmt.Sprint(name, "-", left)), on(name), labelled("app", fmt.Sprint(random.IntN(3))),
					important(random.Int32N(4)), asking(fmt.Sprint(500*size, "m"), "1Mi")))
			}
		}
		var budgets []Budget // the third app has none
		for i := range 2 {
			budgets = append(budgets, Budget{Selector: labels.SelectorFromSet(labels.Set{"app": fmt.Sprint(i)}), Allowed: random.Int32N(3)})
		}
		wanted := 1 + random.IntN(4)
		pod := testPod(important(1+random.Int32N(4)), asking(fmt.Sprint(500*wanted, "m"), "1Mi"))

		node, victims := preempt(t, New(Cluster{Nodes: nodes, Pods: pods, Budgets: budgets}), pod)
		var left []*corev1.Pod
		for _, name := range victims {
			for _, p := range pods {
				if p.Name == name {
					left = append(left, p)
				}
			}
		}
		if keeps(budgets, left) {
			continue
		}
		broke++
		for _, n := range nodes {
			if other := harmless(n.Name, pods, budgets, pod, int64(500*wanted)); other != nil {
				t.Fatalf("seed %d: %v leave %s and break a budget, while %v could leave %s", seed, victims, node, other, n.Name)
			}
		}
	}
	if broke < 100 {
		t.Errorf("only %d of the clusters had no other choice: the test shows little", broke)
	}
}

// keeps reports whether the budgets allow these pods to leave.
func keeps(budgets []Budget, pods []*corev1.Pod) bool {
	for _, b := range budgets {
		left := b.Allowed
		for _, pod := range pods {
			if b.covers(pod) {
				left--
			}
		}
		if left < 0 {
			return false
		}
	}
	return true
}

// harmless tries all sets of a node's pods, and returns one that makes room and breaks nothing.
func harmless(node string, pods []*corev1.Pod, budgets []Budget, pod *corev1.Pod, milli int64) (names []string) {
	var lower []*corev1.Pod
	for _, p := range pods {
		if p.Spec.NodeName == node && Priority(p) < Priority(pod) {
			lower = append(lower, p)
		}
	}
	for set := range 1 << len(lower) {
		var some []*corev1.Pod
		names, freed := []string{}, int64(0)
		for i, p := range lower {
			if set>>i&1 == 1 {
				some, names = append(some, p), append(names, p.Name)
				freed += p.Spec.Containers[0].Resources.Requests.Cpu().MilliValue()
			}
		}
		if freed >= milli && keeps(budgets, some) {
			return names
		}
	}
	return nil
}
