package controllers

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

// TestSchedulerCountsResizes runs without ticks: only the status update can wake the waiting pod.
func TestSchedulerCountsResizes(t *testing.T) {
	cpu := func(n string) corev1.ResourceList { return corev1.ResourceList{"cpu": apiresource.MustParse(n)} }
	report := func(p *corev1.Pod, allocated, applied, pending string) {
		p.Generation = 2
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodResizePending, Reason: pending}}
		if r := (&corev1.ResourceRequirements{Requests: cpu(applied)}); p.Spec.Resources != nil {
			p.Status.AllocatedResources, p.Status.Resources = cpu(allocated), r
		} else {
			p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: p.Spec.Containers[0].Name, AllocatedResources: cpu(allocated), Resources: r}}
		}
	}
	for _, podLevel := range []bool{false, true} {
		for _, tt := range []struct{ desired, allocated, applied, pending string }{
			{"1m", "1000", "1m", ""}, {"1m", "1m", "1000", ""}, {"1000", "1m", "1m", corev1.PodReasonInfeasible},
		} {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				c.ReadyNodes("w1")
				resized, waiting := plantest.Pod("resized", nil), plantest.Pod("waiting", nil)
				if resized.Spec.NodeName = "w1"; podLevel {
					resized.Spec.Resources = &corev1.ResourceRequirements{Requests: cpu(tt.desired)}
				} else {
					resized.Spec.Containers[0].Resources.Requests = cpu(tt.desired)
				}
				waiting.Spec.Containers[0].Resources.Requests = cpu("100m")
				resized = plantest.Edit(c, plantest.Create(c, resized), func(p *corev1.Pod) { report(p, tt.allocated, tt.applied, corev1.PodReasonDeferred) })
				plantest.Create(c, waiting)
				runners := runners(c)
				for _, r := range runners {
					plantest.WithoutTicks(r)
				}
				wantNode := func(want string) {
					t.Helper()
					c.Drain(runners)
					if got := plantest.Read(c, waiting).Spec.NodeName; got != want {
						t.Fatalf("pod level %t, %+v: node %q, want %q", podLevel, tt, got, want)
					}
				}
				wantNode("")
				plantest.Edit(c, resized, func(p *corev1.Pod) { report(p, "1m", "1m", tt.pending) })
				wantNode("w1")
			})
		}
	}
}

// A binding that was planned with a neighbor's earlier size is rejected, and planned again.
func TestBindingLosesToAResize(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		node := c.ReadyNodes("w1")[0]
		neighbor := plantest.Pod("neighbor", nil)
		neighbor.Spec.NodeName = "w1"
		neighbor = plantest.Create(c, neighbor)
		resize := func(cpu apiresource.Quantity) {
			old := plantest.Read(c, neighbor)
			resized := old.DeepCopy()
			resized.Generation, resized.Spec.Containers[0].Resources.Requests = old.Generation+1, corev1.ResourceList{"cpu": cpu}
			update := (&plan.Change{}).Update(old, resized)
			update.Ops = append(update.Ops, resource.MarkResize(c.World().View, resized)...)
			c.MustApply(update)
		}
		for _, name := range []string{"first resize of the node", "later resize"} {
			waiting := plantest.Pod("waiting", nil)
			waiting.Spec.Containers[0].Resources.Requests = corev1.ResourceList{"cpu": apiresource.MustParse("100m")}
			waiting = plantest.Create(c, waiting)
			p, err := scheduling.NewPlanner()(c.World())
			if err != nil || len(plantest.Commands(p)) != 1 {
				t.Fatalf("%s: planned %v, %v", name, p, err)
			}
			resize(*node.Status.Allocatable.Cpu())
			bind := plantest.Commands(p)[0]
			c.Apply(&plan.Change{Pre: bind.Pre, Ops: bind.Ops})
			c.SettleNew(scheduling.NewPlanner)
			if plantest.Read(c, waiting).Spec.NodeName != "" {
				t.Fatalf("%s: bound to a full node", name)
			}
			resize(apiresource.MustParse("1m"))
			c.SettleNew(scheduling.NewPlanner)
			if plantest.Read(c, waiting).Spec.NodeName != "w1" {
				t.Fatalf("%s: not bound after the neighbor has shrunk", name)
			}
			c.MustApply((&plan.Change{}).Remove(plantest.Read(c, waiting)))
		}
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, node)))
		c.Settle(garbage.Plan)
		if c.World().View.Get(resource.ResizeKey("w1")) != nil {
			t.Error("the resize mark has outlived its node")
		}
	})
}

func TestResizeAfterAnInfeasibleOneCounts(t *testing.T) {
	pod := plantest.Pod("p", nil)
	small := corev1.ResourceList{"cpu": apiresource.MustParse("1")}
	pod.Spec.Containers[0].Resources.Requests = corev1.ResourceList{"cpu": apiresource.MustParse("3")}
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: pod.Spec.Containers[0].Name, AllocatedResources: small, Resources: &corev1.ResourceRequirements{Requests: small}}}
	pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodResizePending, Reason: corev1.PodReasonInfeasible, ObservedGeneration: 2}}
	for generation, want := range map[int64]int64{2: 1, 3: 3} {
		pod.Generation = generation
		if got := resource.PodRequests(pod)["cpu"]; got.Value() != want {
			t.Errorf("generation %d counts %s CPUs, want %d", generation, &got, want)
		}
	}
}
