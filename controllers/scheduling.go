package controllers

import (
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
	"github.com/shepherd-project/shepherd/fsm"
)

// scheduledBy is the source of the scheduler's events.
const scheduledBy = corev1.DefaultSchedulerName

// schedulingController returns the controller that binds pods to nodes.
func schedulingController(c *Config) controller {
	return controller{
		name:    "scheduler",
		period:  c.SchedulerPeriod,
		kinds:   []string{resPods, resNodes, resClaims, resVolumes, resStorageClasses, resNamespaces, resCSIDrivers, resCSINodes, resCapacities, resAttachments},
		affects: affectsScheduling,
		exempt:  true,
		plan:    newSchedulingPlanner(),
	}
}

// schedulingState is the controller's state during one term.
type schedulingState struct {
	waiting map[*fsm.Object]waitingPod // the queue of the last pass; see waitingPods
}

// newSchedulingPlanner returns the controller's planner, with new state.
func newSchedulingPlanner() plannerFunc { return (&schedulingState{}).plan }

// plan binds waiting pods to nodes. The command demands that the pod still
// has the version that was read, that the node still exists, and that no pod on it was
// resized. So a pod is bound at most once. If a pod fits nowhere, its PodScheduled condition and an event say why;
// they are written only if something has changed. Then pods of lower priority may have to
// leave for it.
func (st *schedulingState) plan(w *world) (*plan, error) {
	p, which := &plan{}, index.Unscheduled
	if w.partial {
		p.begin(untriedPods)
		which = index.Untried
	}
	waiting := st.waitingPods(w, which)
	if len(waiting) == 0 {
		return p, w.err
	}
	if short := w.planProvisioned(waiting); short != nil {
		return short, w.err
	}
	volumes, nodes := newVolumeBinder(w), w.allNodes()
	state := scheduler.NewFromSource(nodes, volumes.unfit, w.schedulerSource())
	for pod := range w.inTurn(p, waiting) {
		if key := keyOf(pod); w.partial && w.inScope(key) {
			p.begin(untriedPods, key) // so it is retried after a conflict
		} else if w.partial {
			p.begin(untriedPods)
		}
		node, err := volumes.place(state, len(nodes), pod)
		var unfit *scheduler.FitError
		switch {
		case err == nil:
			p.add(volumes.assign(pod, node))
		case errors.As(err, &unfit):
			room, err := volumes.makeRoom(p, state, pod)
			if err != nil {
				return nil, err
			}
			if room != nil && len(room.Victims) > 0 {
				p.add(w.preempt(pod, room, unfit.Error()))
			} else {
				p.add(w.unschedulable(pod, corev1.PodReasonUnschedulable, unfit.Error()))
			}
			p.add(w.trouble(pod, report{source: scheduledBy, reason: "FailedScheduling", message: unfit.Error()}))
		default:
			p.add(w.unschedulable(pod, corev1.PodReasonSchedulerError, err.Error()))
			p.add(w.trouble(pod, report{source: scheduledBy, reason: "FailedScheduling", message: err.Error()}))
		}
	}
	return p, w.err
}

// wantsNode reports whether the pod waits for this scheduler to choose a node.
func wantsNode(pod *corev1.Pod) bool {
	return pod.Spec.NodeName == "" && pod.DeletionTimestamp == nil && len(pod.Spec.SchedulingGates) == 0 &&
		(pod.Spec.SchedulerName == "" || pod.Spec.SchedulerName == corev1.DefaultSchedulerName) &&
		!finished(pod)
}

func (w *world) bind(pod *corev1.Pod, node *corev1.Node) *change {
	bound := pod.DeepCopy()
	bound.Spec.NodeName, bound.Status.NominatedNodeName = node.Name, ""
	setPodCondition(bound, corev1.PodCondition{Type: corev1.PodScheduled, Status: corev1.ConditionTrue}, w.stamp())
	c := (&change{}).live(pod).exists(node).update(pod, bound)
	c.pre = append(c.pre, resource.NoResize(w.view, node.Name))
	w.tell(c, pod, report{source: scheduledBy, reason: "Scheduled",
		message: fmt.Sprintf("Successfully assigned %s/%s to %s", pod.Namespace, pod.Name, node.Name)})
	return c
}

// unschedulable writes into the pod why it has to wait. The change is empty if the pod
// says so already.
func (w *world) unschedulable(pod *corev1.Pod, reason, message string) *change {
	updated := pod.DeepCopy()
	c := &change{}
	if setPodCondition(updated, waitsBecause(reason, message), w.stamp()) {
		c.live(pod).update(pod, updated)
	}
	return c
}

func waitsBecause(reason, message string) corev1.PodCondition {
	return corev1.PodCondition{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: reason, Message: message}
}

// stamp is the cluster time in whole seconds, as objects store it.
func (w *world) stamp() metav1.Time { return metav1.NewTime(w.now.UTC().Truncate(1e9)) }

// stampUp is the cluster time, rounded up to a whole second. It is for times from which
// a grace is counted: rounded down, the grace would end too early.
func (w *world) stampUp() metav1.Time {
	return metav1.NewTime(w.now.UTC().Add(time.Second - 1).Truncate(time.Second))
}

// setPodCondition sets the condition, and reports whether anything has changed. The
// transition time changes only with the status.
func setPodCondition(pod *corev1.Pod, wanted corev1.PodCondition, at metav1.Time) bool {
	wanted.LastTransitionTime = at
	for i := range pod.Status.Conditions {
		c := &pod.Status.Conditions[i]
		if c.Type != wanted.Type {
			continue
		}
		if c.Status == wanted.Status {
			wanted.LastTransitionTime = c.LastTransitionTime
			if c.Reason == wanted.Reason && c.Message == wanted.Message {
				return false
			}
		}
		wanted.ObservedGeneration, wanted.LastProbeTime = c.ObservedGeneration, c.LastProbeTime
		*c = wanted
		return true
	}
	pod.Status.Conditions = append(pod.Status.Conditions, wanted)
	return true
}
