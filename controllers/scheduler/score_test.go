package scheduler

import (
	"maps"
	"math/rand/v2"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// placeMany places copies of a pod on three equal nodes, and counts them by node.
func placeMany(t *testing.T, existing []*corev1.Pod, pod *corev1.Pod, copies int) map[string]int {
	withSlots := func(n *corev1.Node) { n.Status.Allocatable[corev1.ResourcePods] = resource.MustParse("110") }
	nodes := []*corev1.Node{testNode("a", withSlots), testNode("b", withSlots), testNode("c", withSlots)}
	s, random := New(Cluster{Nodes: nodes, Pods: existing}), rand.New(rand.NewPCG(1, 1))
	counts := map[string]int{}
	for range copies {
		node, err := s.Place(pod, random)
		if err != nil {
			t.Fatal(err)
		}
		counts[node.Name]++
	}
	return counts
}

func TestPodsWithoutRequestsDoNotPileUp(t *testing.T) {
	existing := []*corev1.Pod{testPod(on("a"), asking("600m", "1200Mi")), testPod(on("b"), asking("600m", "1200Mi"))}
	for copies, want := range map[int]map[string]int{
		24:  {"a": 6, "b": 6, "c": 12},
		298: {"a": 99, "b": 99, "c": 100}, // their assumed use is far above what the nodes have
	} {
		if got := placeMany(t, existing, testPod(), copies); !maps.Equal(got, want) {
			t.Errorf("%d pods: %v, want %v", copies, got, want)
		}
	}
}

func TestSecondAttractingPodDoesNotOutweighTheSpread(t *testing.T) {
	cache := labelled("app", "cache")
	existing := []*corev1.Pod{testPod(on("a"), cache), testPod(on("a"), cache), testPod(on("b"), cache)}
	term := corev1.PodAffinityTerm{LabelSelector: app("cache"), TopologyKey: "name"}
	pod := testPod(owned("web"))
	affinityOf(pod).PodAffinity.PreferredDuringSchedulingIgnoredDuringExecution =
		[]corev1.WeightedPodAffinityTerm{{Weight: 10, PodAffinityTerm: term}}
	if got, want := placeMany(t, existing, pod, 5), (map[string]int{"a": 3, "b": 2}); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
