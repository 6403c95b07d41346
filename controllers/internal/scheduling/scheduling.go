package scheduling

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
	"github.com/shepherd-project/shepherd/fsm"
)

// eventSource is the source of the scheduler's events.
const eventSource = corev1.DefaultSchedulerName

// Controller returns the controller that binds pods to nodes.
func Controller(c *config.Config, m *Metrics) plan.Controller {
	st := &controller{}
	return plan.Controller{
		Name:          "scheduler",
		Period:        c.SchedulerPeriod,
		Kinds:         []string{res.Pods, res.Nodes, res.Claims, res.Volumes, res.StorageClasses, res.Namespaces, res.CSIDrivers, res.CSINodes, res.Capacities, res.Attachments},
		Affects:       affects,
		SkipAdmission: true,
		Plan:          st.plan,
		Observe:       (&observer{metrics: m, planner: st, pods: map[fsm.Key]history{}}).observe,
	}
}

// controller holds the state of one term.
type controller struct {
	waiting  map[*fsm.Object]queuedPod // the pods of the last pass; see queue
	attempts []attempt                 // of the last pass, for the metrics
}

// NewPlanner returns the controller's planner, with new state.
func NewPlanner() plan.Func { return (&controller{}).plan }

// plan binds pending pods to nodes. The command requires that the pod is unchanged, that the node
// still exists, and that no pod on it was resized. So a pod is bound at most once. If a pod fits
// nowhere, its PodScheduled condition and an event say why; they are written only if something has
// changed. Then it may preempt pods of lower priority, or displace others, unless it is speculative.
func (st *controller) plan(w *plan.World) (*plan.Plan, error) {
	p, which := &plan.Plan{}, index.Unscheduled
	if w.Partial {
		p.Begin(untriedPods)
		which = index.Untried
	}
	st.attempts = nil
	waiting := st.queue(w, which)
	if w.Partial && slices.ContainsFunc(waiting, queuedPod.awaitsVictims) {
		waiting = st.queue(w, index.Unscheduled) // it may lose its node in this pass, which frees capacity
	}
	if len(waiting) == 0 {
		return p, w.Err
	}
	if short := planProvisioned(w, waiting); short != nil {
		for _, entry := range waiting {
			if w.InScope(entry.stored.Key) {
				st.attempts = append(st.attempts, attempt{entry.stored.Key, entry.stored.UID, resultScheduled})
			}
		}
		return short, w.Err
	}
	volumes, nodes := newVolumeBinder(w), w.AllNodes()
	source := schedulerSource(w)
	source.CountVolumes = volumes.count
	source.ExpectedSiblings = volumes.nodesOfStoppedMembers
	source.DataNode = volumes.dataNode
	state := scheduler.NewFromSource(nodes, volumes.filter, source)
	replicas := newReplicaCounts(w)
	for pod := range fairShare(w, p, waiting) {
		if key := plan.KeyOf(pod); w.Partial && w.InScope(key) {
			p.Begin(untriedPods, key) // so it is retried after a conflict
		} else if w.Partial {
			p.Begin(untriedPods)
		}
		node, err := volumes.place(state, len(nodes), pod)
		var unfit *scheduler.FitError
		result := resultError
		switch {
		case err == nil:
			result = resultScheduled
			replicas.addPlaced(pod)
			p.Add(volumes.assign(pod, node))
		case errors.As(err, &unfit) && replicas.speculative(pod):
			result = resultUnschedulable
			why := unfit.Error() + " It preempts no pod, because it is a copy of one that still exists."
			p.Add(unschedulable(w, pod, reservation{}, corev1.PodReasonUnschedulable, why))
			p.Add(w.WarnBlocked(pod, plan.Event{Source: eventSource, Reason: "FailedScheduling", Message: why, Cause: unfit.Cause}))
		case errors.As(err, &unfit):
			result = resultUnschedulable
			candidate, err := volumes.findVictims(p, state, pod)
			if err != nil {
				return nil, err
			}
			var reserved reservation
			if candidate != nil {
				reserved.node = candidate.Node.Name
				volumes.assume(pod, candidate.Node)
			} else if reserved, err = volumes.displace(p, state, pod); err != nil {
				return nil, err
			}
			if reserved.node != "" {
				replicas.addPlaced(pod)
			}
			reason, why := corev1.PodReasonUnschedulable, unfit.Error()
			if reserved.node == "" {
				reason, why = volumes.whyWaits(p, pod, unfit)
			}
			if candidate != nil && len(candidate.Victims) > 0 {
				p.Add(preempt(w, pod, candidate, why))
			} else {
				p.Add(unschedulable(w, pod, reserved, reason, why))
			}
			p.Add(w.WarnBlocked(pod, plan.Event{Source: eventSource, Reason: "FailedScheduling", Message: why, Cause: unfit.Cause}))
		default:
			p.Add(unschedulable(w, pod, reservation{}, corev1.PodReasonSchedulerError, err.Error()))
			p.Add(w.WarnBlocked(pod, plan.Event{Source: eventSource, Reason: "FailedScheduling", Message: err.Error(), Cause: wire.CauseOther}))
		}
		st.attempts = append(st.attempts, attempt{plan.KeyOf(pod), string(pod.UID), result})
	}
	return p, w.Err
}

// needsScheduling reports whether the pod waits for this scheduler to choose a node.
func needsScheduling(pod *corev1.Pod) bool {
	return pod.Spec.NodeName == "" && pod.DeletionTimestamp == nil && len(pod.Spec.SchedulingGates) == 0 &&
		(pod.Spec.SchedulerName == "" || pod.Spec.SchedulerName == corev1.DefaultSchedulerName) &&
		!podutil.Finished(pod)
}

func bind(w *plan.World, pod *corev1.Pod, node *corev1.Node) *plan.Change {
	bound := pod.DeepCopy()
	bound.Spec.NodeName = node.Name
	resource.CopyTopologyLabels(bound, node)
	reservation{}.writeTo(bound)
	podutil.SetCondition(bound, corev1.PodCondition{Type: corev1.PodScheduled, Status: corev1.ConditionTrue}, w.Timestamp())
	c := (&plan.Change{}).IfLive(pod).IfExists(node).Update(pod, bound)
	c.Pre = append(c.Pre, resource.NoResize(w.View, node.Name))
	w.RecordEvent(c, pod, plan.Event{Source: eventSource, Reason: "Scheduled",
		Message: fmt.Sprintf("Successfully assigned %s/%s to %s", pod.Namespace, pod.Name, node.Name)})
	return c
}

// unschedulable writes into the pod why it has to wait, and what is reserved for it. The
// change is empty if the pod says so already.
func unschedulable(w *plan.World, pod *corev1.Pod, reserved reservation, reason, message string) *plan.Change {
	updated := pod.DeepCopy()
	changed := reserved.writeTo(updated)
	c := &plan.Change{}
	if podutil.SetCondition(updated, notScheduled(reason, message), w.Timestamp()) || changed {
		c.IfLive(pod).Update(pod, updated)
	}
	return c
}

func notScheduled(reason, message string) corev1.PodCondition {
	return corev1.PodCondition{Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: reason, Message: message}
}
