package scheduler

import (
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// BenchmarkPlan plans 10,000 new pods of 100 owners on 5,000 empty nodes in ten zones.
func BenchmarkPlan(b *testing.B) {
	var nodes []*corev1.Node
	for i := range 5000 {
		nodes = append(nodes, testNode(fmt.Sprint("node-", i), inZone(fmt.Sprint(i%10))))
	}
	for _, with := range []struct {
		name  string
		rules func(name string) func(*corev1.Pod)
	}{
		{"plain", func(string) func(*corev1.Pod) { return func(*corev1.Pod) {} }},
		{"spread", func(name string) func(*corev1.Pod) {
			return spreading(corev1.TopologySpreadConstraint{MaxSkew: 1, TopologyKey: "zone", WhenUnsatisfiable: corev1.DoNotSchedule, LabelSelector: app(name)})
		}},
		{"alone", func(name string) func(*corev1.Pod) {
			return far(corev1.PodAffinityTerm{LabelSelector: app(name), TopologyKey: "name"})
		}},
	} {
		b.Run(with.name, func(b *testing.B) {
			var pods []*corev1.Pod
			for i := range 10000 {
				name := fmt.Sprint("app-", i%100)
				pods = append(pods, testPod(in("default"), labelled("app", name), owned(types.UID(name)), asking("100m", "64Mi"), with.rules(name)))
			}
			began := cpuTime(b)
			for b.Loop() {
				s, random := New(Cluster{Nodes: nodes}), rand.New(rand.NewPCG(1, 1))
				for _, pod := range pods {
					if _, err := s.Place(pod, random); err != nil {
						b.Fatal(err)
					}
				}
			}
			b.ReportMetric(float64(b.N*len(pods))/(cpuTime(b)-began).Seconds(), "pods/cpu-s")
		})
	}
}

// cpuTime is how long this process has computed: on a busy machine that says more
// than the time that has passed.
func cpuTime(b *testing.B) time.Duration {
	var used syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &used); err != nil {
		b.Fatal(err)
	}
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}
