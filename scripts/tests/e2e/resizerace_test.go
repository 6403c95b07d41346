package e2e

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// TestResizeRacesABinding: two resizes and a new pod each want more than half of a node, and exactly one gets it.
func TestResizeRacesABinding(t *testing.T) {
	c := newCluster(t, 1, usualConfig)
	p, pods, ctx := c.sheepctl(t), c.client.CoreV1().Pods("default"), t.Context()
	node, err := c.client.CoreV1().Nodes().Get(ctx, c.workers[0].Name, metav1.GetOptions{})
	noError(t, err)
	large := resource.NewMilliQuantity(node.Status.Allocatable.Cpu().MilliValue()*6/10, resource.DecimalSI)
	create := func(name, scheduler string, cpu resource.Quantity) error {
		_, err := pods.Create(ctx, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{SchedulerName: scheduler, TerminationGracePeriodSeconds: new(int64(1)),
			Containers: []corev1.Container{{Name: "main", Image: toolsRef, Args: []string{"sleep"}, Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{"cpu": cpu}}}}}}, metav1.CreateOptions{})
		return err
	}
	grow := func(name string) error {
		patch := fmt.Sprintf(`{"spec":{"containers":[{"name":"main","resources":{"requests":{"cpu":%q}}}]}}`, large)
		_, err := pods.Patch(ctx, name, types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{}, "resize")
		return err
	}
	// settled returns how many pods have the large size, once the node and the scheduler have decided about all.
	settled := func() (winners, rejected int) {
		noError(t, c.until(time.Minute, "a decision for each pod", func(ctx context.Context) error {
			list, err := pods.List(ctx, metav1.ListOptions{})
			if err != nil {
				return err
			}
			winners, rejected = 0, 0
			for _, pod := range list.Items {
				waits := false
				for _, said := range pod.Status.Conditions {
					waits = waits || said.Reason == corev1.PodReasonDeferred || said.Reason == corev1.PodReasonUnschedulable
				}
				switch s := pod.Status.ContainerStatuses; {
				case pod.Status.Reason == "OutOfcpu":
					rejected++
				case len(s) > 0 && s[0].AllocatedResources.Cpu().Equal(*large):
					winners++
				case !waits:
					return fmt.Errorf("%s has the status %v", pod.Name, pod.Status)
				}
			}
			return nil
		}))
		return winners, rejected
	}
	for round := range 4 {
		for _, name := range []string{"a", "b"} {
			noError(t, create(name, "", resource.MustParse("10m")))
		}
		p.run(t, "wait", "--for=condition=Ready", "pod/a", "pod/b", "--timeout=300s")
		var wg sync.WaitGroup
		for _, request := range []func() error{func() error { return grow("a") }, func() error { return grow("b") }, func() error { return create("new", "", *large) }} {
			wg.Go(func() {
				if err := request(); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if winners, rejected := settled(); winners != 1 || rejected > 0 {
			t.Fatalf("round %d: %d pods have got the room, and %d were rejected", round, winners, rejected)
		}
		if round == 0 { // another scheduler binds with what it read before the resizes
			p.run(t, "delete", "pod", "new")
			noError(t, c.until(time.Minute, "a resize gets the room", func(context.Context) error {
				if winners, _ := settled(); winners != 1 {
					return fmt.Errorf("%d have it", winners)
				}
				return nil
			}))
			noError(t, create("late", "other", *large))
			noError(t, pods.Bind(ctx, &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: "late"}, Target: corev1.ObjectReference{Name: node.Name}}, metav1.CreateOptions{}))
			if winners, rejected := settled(); winners != 1 || rejected != 1 {
				t.Fatalf("after a late binding, %d pods have the room, and %d were rejected", winners, rejected)
			}
		}
		p.run(t, "delete", "pods", "--all")
	}
}
