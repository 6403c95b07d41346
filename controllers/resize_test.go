package controllers

import (
	"testing"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/api/resource"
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
			bubble(t, func(t *testing.T, c *testCluster) {
				c.healthy("w1")
				resized, waiting := testPod("resized", nil), testPod("waiting", nil)
				if resized.Spec.NodeName = "w1"; podLevel {
					resized.Spec.Resources = &corev1.ResourceRequirements{Requests: cpu(tt.desired)}
				} else {
					resized.Spec.Containers[0].Resources.Requests = cpu(tt.desired)
				}
				waiting.Spec.Containers[0].Resources.Requests = cpu("100m")
				resized = edit(c, create(c, resized), func(p *corev1.Pod) { report(p, tt.allocated, tt.applied, corev1.PodReasonDeferred) })
				create(c, waiting)
				runners := c.runners()
				for _, r := range runners {
					withoutTicks(r)
				}
				wantNode := func(want string) {
					t.Helper()
					c.drain(runners)
					if got := read(c, waiting).Spec.NodeName; got != want {
						t.Fatalf("pod level %t, %+v: node %q, want %q", podLevel, tt, got, want)
					}
				}
				wantNode("")
				edit(c, resized, func(p *corev1.Pod) { report(p, "1m", "1m", tt.pending) })
				wantNode("w1")
			})
		}
	}
}

func TestAutoscalerUsesPodLevelRequests(t *testing.T) {
	pod, request := testPod("p", nil), apiresource.MustParse("2")
	pod.Spec.Resources = &corev1.ResourceRequirements{Requests: corev1.ResourceList{"cpu": request}}
	source := resource.MetricSource{Resource: "cpu", Target: &autoscalingv2.MetricTarget{AverageUtilization: new(int32(50))}}
	if got, _, err := podAmounts(pod, source, nil); err != nil || got.aim != inUnits("cpu", request)/2 {
		t.Errorf("%+v, %v", got, err)
	}
}

// A binding that was planned with a neighbor's earlier size is rejected, and planned again.
func TestBindingLosesToAResize(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		node := c.healthy("w1")[0]
		neighbor := testPod("neighbor", nil)
		neighbor.Spec.NodeName = "w1"
		neighbor = create(c, neighbor)
		resize := func(cpu apiresource.Quantity) {
			old := read(c, neighbor)
			resized := old.DeepCopy()
			resized.Generation, resized.Spec.Containers[0].Resources.Requests = old.Generation+1, corev1.ResourceList{"cpu": cpu}
			update := (&change{}).update(old, resized)
			update.ops = append(update.ops, resource.MarkResize(c.world().view, resized)...)
			c.must(update)
		}
		for _, name := range []string{"first resize of the node", "later resize"} {
			waiting := testPod("waiting", nil)
			waiting.Spec.Containers[0].Resources.Requests = corev1.ResourceList{"cpu": apiresource.MustParse("100m")}
			waiting = create(c, waiting)
			p, err := newSchedulingPlanner()(c.world())
			if err != nil || len(p.commands()) != 1 {
				t.Fatalf("%s: planned %v, %v", name, p, err)
			}
			resize(*node.Status.Allocatable.Cpu())
			bind := p.commands()[0]
			c.apply(&change{pre: bind.Pre, ops: bind.Ops})
			if c.settleNew(newSchedulingPlanner); read(c, waiting).Spec.NodeName != "" {
				t.Fatalf("%s: bound to a full node", name)
			}
			resize(apiresource.MustParse("1m"))
			if c.settleNew(newSchedulingPlanner); read(c, waiting).Spec.NodeName != "w1" {
				t.Fatalf("%s: not bound after the neighbor has shrunk", name)
			}
			c.must((&change{}).remove(read(c, waiting)))
		}
		c.must((&change{}).remove(read(c, node)))
		if c.settle(planGarbage); c.world().view.Get(resource.ResizeKey("w1")) != nil {
			t.Error("the resize mark has outlived its node")
		}
	})
}

func TestResizeAfterAnInfeasibleOneCounts(t *testing.T) {
	pod := testPod("p", nil)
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
