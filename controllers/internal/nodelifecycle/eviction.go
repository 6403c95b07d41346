package nodelifecycle

import (
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// evict removes pods that do not tolerate a NoExecute taint of their node, when their time
// is over.
//
// The agent of an unreachable node cannot say whether a pod has stopped. So the pod is
// removed from the API at once, and its ReplicaSet replaces it: for a while it may run
// twice. A pod that must not (needsProofOfEnd) is only asked to stop. It stays until the node is
// back, out of service or removed, or somebody deletes the pod by force. A fenced pod is asked
// to stop, too, and removed when it must have ended by itself.
//
// g is nil for a node that is ready. changed are the pods that already have a change in this pass.
func (n *pass) evict(node *corev1.Node, g *grace, changed map[types.UID]bool) {
	unreachable, off := nodeutil.ReadyStatus(node) == corev1.ConditionUnknown, nodeutil.OutOfService(node)
	if !unreachable && !off && !slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Effect == corev1.TaintEffectNoExecute }) {
		return // without reading its pods
	}
	if unreachable && n.Ages == nil {
		return // nothing is known of its heartbeats
	}
	hasReturned := unreachable && n.alive(node) && !off
	if hasReturned {
		return
	}
	n.explainDelay(node, g)
	if unreachable && g != nil && g.suspended && !off {
		return
	}
	for _, pod := range n.podsOn(node.Name) {
		if changed[pod.UID] {
			continue
		}
		fenced := (unreachable || off) && resource.FenceAfter(pod) > 0 && enforcesFence(node)
		if fenced && pod.DeletionTimestamp != nil {
			if n.Ages != nil {
				n.releaseFenced((&plan.Change{}).IfLive(node), pod, n.NodeAge(node))
			}
			continue
		}
		if off && pod.DeletionTimestamp != nil {
			n.forceDelete(node, pod)
			continue
		}
		at, leaves := n.evictionTime(pod, node, g)
		if !leaves {
			continue
		}
		if left := at.Sub(n.Now); left > 0 {
			n.plan.RequeueAfter(left)
			continue
		}
		c := (&plan.Change{}).IfLive(node)
		why := plan.Event{Source: evictionEventSource, Reason: "TaintManagerEviction", Message: "Deleting the pod: node " + node.Name + " has a taint that it does not tolerate"}
		if unreachable {
			why.Message = "Deleting the pod: node " + node.Name + " stopped sending heartbeats"
		}
		switch {
		case unreachable && len(pod.Finalizers) == 0 && !n.needsProofOfEnd(pod):
			c.Remove(pod)
			n.RecordEvent(c, pod, why)
		case unreachable && pod.DeletionTimestamp != nil:
			continue // its node decides when the pod may go, or the owner of the finalizer
		case pod.DeletionTimestamp == nil:
			n.deleteDisrupted(c, pod)
			n.RecordEvent(c, pod, why)
			if fenced {
				n.plan.RequeueAfter(fenceTimeout(pod) - n.NodeAge(node))
			} else if off {
				n.plan.RequeueAfter(0)
			}
		}
		n.plan.Add(c)
	}
}

// explainDelay records an event if pods stay on a node for longer than its taints alone allow.
func (n *pass) explainDelay(node *corev1.Node, g *grace) {
	delayed := func(pod *corev1.Pod) bool {
		usual, leaves := n.evictionTime(pod, node, nil)
		at, leavesYet := n.evictionTime(pod, node, g)
		return pod.DeletionTimestamp == nil && leaves && !usual.After(n.Now) && (!leavesYet || at.Sub(n.Now) > time.Second)
	}
	if g != nil && g.why != "" && slices.ContainsFunc(n.podsOn(node.Name), delayed) {
		n.plan.Add(n.WarnBlocked(node, plan.Event{Source: eventSource, Reason: "EvictionDelayed", Message: "Pods are not evicted yet: " + g.why +
			". If the machine is off, release them: " + nodeutil.OutOfServiceCommand(node.Name)}))
	}
}

// deleteDisrupted deletes a pod as a client would, and says in its status why.
func (n *pass) deleteDisrupted(c *plan.Change, pod *corev1.Pod) {
	marked := pod.DeepCopy()
	podutil.SetCondition(marked, corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue,
		Reason: podutil.ReasonEvictedByNode, Message: "Taint manager: deleting due to NoExecute taint"}, n.Timestamp())
	c.Delete(marked, n.Now)
}

// evictionTime returns when the pod has to leave the node, and whether it has to at
// all.
func (n *pass) evictionTime(pod *corev1.Pod, node *corev1.Node, g *grace) (at time.Time, leaves bool) {
	for i := range node.Spec.Taints {
		taint := &node.Spec.Taints[i]
		if taint.Effect != corev1.TaintEffectNoExecute {
			continue
		}
		since := n.Now
		if taint.TimeAdded != nil {
			since = n.AdjustTime(taint.TimeAdded.Time)
		}
		arrived := n.AdjustTime(arrivalOf(pod))
		if arrived.After(since) && !arrived.After(n.Now) { // a later date is from a wrong clock
			since = arrived.Add(time.Second) // the stored time is rounded down
		}
		stay, forever := n.tolerationTime(pod, taint)
		if forever || (isReadinessTaint(taint) && n.staysForData(pod, node)) {
			continue
		}
		if n.whyLingers(pod, node, taint) != "" {
			stay = lingerTime
		}
		end := since.Add(stay)
		if stay == 0 {
			end = n.Now // at once; TimeAdded is rounded up, and may be up to a second in the future
		}
		if g != nil && isReadinessTaint(taint) {
			if g.suspended {
				continue
			}
			if restarted := g.start.Add(stay); restarted.After(end) {
				end = restarted
			}
			if end.Before(n.TermStart) { // it fell due without a leader: the agent could not report back
				end = n.TermStart.Add(n.Config.NodeMonitorGrace)
			}
		}
		if !leaves || end.Before(at) {
			at, leaves = end, true
		}
	}
	return at, leaves
}

// arrivalOf returns when the pod got its node.
func arrivalOf(pod *corev1.Pod) time.Time {
	scheduled := podutil.Condition(pod, corev1.PodScheduled)
	if scheduled != nil && scheduled.LastTransitionTime.After(pod.CreationTimestamp.Time) {
		return scheduled.LastTransitionTime.Time
	}
	return pod.CreationTimestamp.Time
}

// tolerationTime is how long a pod may stay under a taint. For nodes that are not
// ready or not reachable, a pod without a toleration may stay for the eviction grace.
func (n *pass) tolerationTime(pod *corev1.Pod, taint *corev1.Taint) (stay time.Duration, forever bool) {
	tolerated, limited := false, false
	for i := range pod.Spec.Tolerations {
		toleration := &pod.Spec.Tolerations[i]
		if !toleration.ToleratesTaint(klog.Background(), taint, false) {
			continue
		}
		tolerated = true
		if toleration.TolerationSeconds == nil {
			continue
		}
		// The cap is 68 years. Much more would overflow, and evict at once.
		if d := time.Duration(min(max(*toleration.TolerationSeconds, 0), math.MaxInt32)) * time.Second; !limited || d < stay {
			stay, limited = d, true
		}
	}
	switch {
	case limited && isReadinessTaint(taint) && int64(stay/time.Second) == resource.TolerationSeconds(n.Config.EvictionGrace):
		return n.Config.EvictionGrace, false // the default toleration has it rounded up
	case tolerated:
		return stay, !limited
	case isReadinessTaint(taint):
		return n.Config.EvictionGrace, false
	}
	return 0, false
}

// deleteOrphanedPods removes the pods of nodes that have been deleted: no agent is left to
// stop them. A fenced one has to end by itself first.
func (n *pass) deleteOrphanedPods() {
	for _, name := range n.Index().NodesWithPods() {
		if key := (fsm.Key{Resource: res.Nodes, Name: name}); !n.InScope(key) || n.View.Get(key) != nil {
			continue
		}
		for _, pod := range n.podsOn(name) {
			if wait := n.waitForRegistration(pod); wait > 0 {
				n.plan.RequeueAfter(wait)
				continue
			}
			c, fenced := (&plan.Change{}).IfAbsent(fsm.Key{Resource: res.Nodes, Name: name}), resource.FenceAfter(pod) > 0
			if fenced && pod.DeletionTimestamp != nil {
				if n.Ages != nil {
					n.releaseFenced(c, pod, n.HeartbeatAge(name))
				}
				continue
			}
			if len(pod.Finalizers) == 0 && !fenced {
				c.Remove(pod)
			} else {
				c.Delete(pod, n.Now)
			}
			n.plan.Add(c)
		}
	}
}

// registrationTimeout is how long a new pod waits for the node that it names, as in Kubernetes.
const registrationTimeout = 40 * time.Second

// waitForRegistration returns how much longer a pod waits for a node that may be joining. The scheduler and the
// agent each give a pod a condition, so one without any has never had a node.
func (n *pass) waitForRegistration(pod *corev1.Pod) time.Duration {
	age := n.Now.Sub(pod.CreationTimestamp.Time)
	hadNode := len(pod.Status.Conditions) > 0
	if hadNode || pod.DeletionTimestamp != nil || age < 0 {
		return 0
	}
	return registrationTimeout - age
}

// ForceDelete adds the end of a pod whose agent cannot confirm it, and reports false if nothing is left
// to do. A pod with finalizers stays as Failed, so that its Job can count and replace it.
func ForceDelete(c *plan.Change, pod *corev1.Pod, now time.Time) bool {
	if len(pod.Finalizers) == 0 {
		c.Remove(pod)
		return true
	}
	ended := pod.DeepCopy()
	if shortened := resource.SetDeleted(ended, now, 0); !shortened && podutil.Finished(pod) {
		return false
	}
	if !podutil.Finished(pod) {
		ended.Status.Phase = corev1.PodFailed
	}
	c.Update(pod, ended)
	return true
}

// forceDelete completes the deletion of a pod on a node that is out of service.
func (n *pass) forceDelete(node *corev1.Node, pod *corev1.Pod) {
	c := (&plan.Change{}).IfLive(node)
	if !ForceDelete(c, pod, n.Now) {
		return
	}
	n.RecordEvent(c, pod, plan.Event{Source: evictionEventSource, Reason: "NodeOutOfService", Message: "Force deleting the pod: node " + node.Name + " is out of service"})
	n.plan.Add(c)
}
