package scheduling

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
)

// The scheduler must place and preempt alike whether it has all pods, or asks the index.
func TestSchedulerSourceChangesNoDecision(t *testing.T) {
	for seed := range uint64(20) {
		c := plantest.NewCluster(t, seed)
		u := rand.New(rand.NewPCG(seed, 5))
		plantest.Create(c, plantest.Namespace("default"))
		plantest.Create(c, plantest.Namespace("other"))
		nodes, owner := c.ReadyNodes("n0", "n1", "n2", "n3", "n4"), plantest.Create(c, plantest.ReplicaSet("web", 1))
		for i := range 40 {
			pod := plantest.RandomPod(u, fmt.Sprint("p", i))
			if pod.Namespace = []string{"default", "other"}[u.IntN(2)]; i < 20 {
				pod.Spec.NodeName = nodes[u.IntN(len(nodes))].Name
			}
			if u.IntN(3) == 0 {
				plan.SetController(pod, owner)
			}
			plantest.Create(c, pod)
		}
		w := c.World()
		decide := func(s *scheduler.State) (all []string) {
			random := rand.New(rand.NewPCG(seed, 1))
			for _, pod := range plan.Find[*corev1.Pod](w, index.Unscheduled) {
				node, unfit := s.Place(pod, random)
				if unfit == nil {
					all = append(all, pod.Name+" on "+node.Name)
					continue
				}
				candidate, err := s.Preempt(pod, random)
				all = append(all, fmt.Sprint(pod.Name, unfit, err))
				for _, victim := range ptr.Deref(candidate, scheduler.Room{}).Victims {
					all = append(all, "preempts "+victim.Name)
				}
			}
			return all
		}
		want := decide(scheduler.New(scheduler.Cluster{Nodes: nodes, Pods: c.Pods(""), Namespaces: namespaceLabels(w)}))
		if got := decide(scheduler.NewFromSource(nodes, nil, schedulerSource(w))); !slices.Equal(got, want) {
			t.Fatalf("seed %d:\n%q, want\n%q", seed, got, want)
		}
	}
}
