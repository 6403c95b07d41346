package scheduling

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
)

// preempt deletes the victims, and nominates their node for the pod. The pod is bound as soon as
// they are gone. Until then they are terminating, so the next pass finds the same capacity and
// preempts no others.
func preempt(w *plan.World, pod *corev1.Pod, candidate *scheduler.Room, why string) *plan.Change {
	waiting := pod.DeepCopy()
	reservation{node: candidate.Node.Name}.writeTo(waiting)
	podutil.SetCondition(waiting, notScheduled(corev1.PodReasonUnschedulable, why), w.Timestamp())
	c := (&plan.Change{}).IfLive(pod).IfExists(candidate.Node).Update(pod, waiting)
	for _, victim := range candidate.Victims {
		marked := victim.DeepCopy()
		resource.MarkDisrupted(marked, corev1.PodReasonPreemptionByScheduler, eventSource+": preempting to accommodate a higher priority pod", w.Timestamp())
		c.Delete(marked, w.Now)
		w.RecordEvent(c, victim, plan.Event{Source: eventSource, Reason: "Preempted", Message: fmt.Sprintf("Preempted by pod %s on node %s", pod.UID, candidate.Node.Name)})
	}
	SpendBudgets(w, c, candidate.Victims)
	return c
}

// SpendBudgets adds to the deletion of these pods the new counts of their budgets. It fails
// at a budget that has changed since, by an eviction for example.
func SpendBudgets(w *plan.World, c *plan.Change, victims []*corev1.Pod) {
	gone, done := map[types.UID]bool{}, map[types.UID]bool{}
	for _, pod := range victims {
		gone[pod.UID] = true
	}
	for _, pod := range victims {
		budgets, err := w.Index().BudgetsOf(w.Decoder, pod)
		if err != nil {
			c.Fail(err)
			return
		}
		for _, b := range budgets[:min(len(budgets), resource.MaxBudgets)] {
			if done[b.UID] {
				continue
			}
			done[b.UID] = true
			counted, err := w.Index().CountBudget(w.Decoder, b, gone, w.Timestamp())
			if err != nil {
				c.Fail(err)
				return
			}
			c.Update(b, resource.SpendBudget(b, counted, pod, w.Timestamp()))
		}
	}
}
