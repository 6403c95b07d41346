package scheduler

import (
	"math/rand/v2"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

func named(name string) func(*corev1.Pod) { return func(p *corev1.Pod) { p.Name = name } }

func important(priority int32) func(*corev1.Pod) {
	return func(p *corev1.Pod) { p.Spec.Priority = &priority }
}

// preempt returns the node and the names of the victims.
func preempt(t *testing.T, s *State, pod *corev1.Pod) (node string, victims []string) {
	t.Helper()
	chosen, err := s.Preempt(pod, rand.New(rand.NewPCG(1, 1)))
	if err != nil {
		t.Fatal(err)
	}
	if chosen == nil {
		return "", nil
	}
	for _, v := range chosen.Victims {
		victims = append(victims, v.Name)
	}
	return chosen.Node.Name, victims
}

func TestPreemptTakesTheLeastImportant(t *testing.T) {
	nodes := []*corev1.Node{testNode("a"), testNode("b")}
	pods := []*corev1.Pod{
		testPod(named("a1"), on("a"), important(1), asking("1", "1Gi")), testPod(named("a5"), on("a"), important(5), asking("1", "1Gi")),
		testPod(named("b3"), on("b"), important(3), asking("1", "1Gi")), testPod(named("b4"), on("b"), important(4), asking("1", "1Gi")),
	}
	for _, test := range []struct {
		pod     *corev1.Pod
		node    string
		victims int
		first   string
	}{
		{testPod(important(10), asking("1", "1Gi")), "a", 1, "a1"},
		{testPod(important(10), asking("2", "1Gi")), "b", 2, "b4"}, // 4 is less than 5
		{testPod(important(4), asking("2", "1Gi")), "", 0, ""},     // one on each node is as important
		{testPod(important(10), asking("3", "1Gi")), "", 0, ""},    // it fits on no empty node
		{testPod(important(10), asking("1", "1Gi"), func(p *corev1.Pod) {
			never := corev1.PreemptNever
			p.Spec.PreemptionPolicy = &never
		}), "", 0, ""},
	} {
		node, victims := preempt(t, New(Cluster{Nodes: nodes, Pods: pods}), test.pod)
		if node != test.node || len(victims) != test.victims || len(victims) > 0 && victims[0] != test.first {
			t.Errorf("priority %d asking for %v: %v leave %q", *test.pod.Spec.Priority, test.pod.Spec.Containers[0].Resources.Requests.Cpu(), victims, node)
		}
	}
}

func TestPreemptSparesBudgets(t *testing.T) {
	nodes := []*corev1.Node{testNode("a"), testNode("b")}
	pods := []*corev1.Pod{
		testPod(named("guarded"), on("a"), labelled("app", "db"), important(1), asking("2", "1Gi")),
		testPod(named("free"), on("b"), important(9), asking("2", "1Gi")),
	}
	budget := Budget{Selector: labels.SelectorFromSet(labels.Set{"app": "db"})}
	s := New(Cluster{Nodes: nodes, Pods: pods, Budgets: []Budget{budget}})
	pod := testPod(important(10), asking("2", "1Gi"))
	if node, victims := preempt(t, s, pod); node != "b" {
		t.Errorf("%v had to leave %s, though another choice breaks no budget", victims, node)
	}
	if node, _ := preempt(t, s, pod); node != "a" {
		t.Errorf("without another choice the pod gets %q", node)
	}
	if node, victims := preempt(t, s, pod); node != "" {
		t.Errorf("%v had to leave %s for a third pod", victims, node)
	}
}

func TestPreemptWaitsForThoseWhoLeave(t *testing.T) {
	now := metav1.Now()
	leaves := testPod(named("old"), on("a"), asking("2", "1Gi"), func(p *corev1.Pod) { p.DeletionTimestamp = &now })
	stays := testPod(named("other"), on("b"), asking("2", "1Gi"))
	s := New(Cluster{Nodes: []*corev1.Node{testNode("a"), testNode("b")}, Pods: []*corev1.Pod{leaves, stays}})
	pod := testPod(important(1), asking("2", "1Gi"))
	if node, victims := preempt(t, s, pod); node != "a" || len(victims) != 0 {
		t.Errorf("%v have to leave %s, though a pod is leaving already", victims, node)
	}
	if _, err := s.Place(testPod(), rand.New(rand.NewPCG(1, 1))); err != nil {
		t.Error(err)
	}
	if node, victims := preempt(t, s, pod); node != "b" || len(victims) != 1 {
		t.Errorf("a second pod gets %s from %v", node, victims)
	}
}
