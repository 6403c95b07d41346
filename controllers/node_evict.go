package controllers

import (
	"math"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// evict removes pods that do not tolerate a NoExecute taint of their node, when their time
// is over.
//
// The agent of an unreachable node cannot say whether a pod has stopped. So the pod is
// removed from the API at once, and its ReplicaSet replaces it: for a while it may run
// twice. A pod of a StatefulSet must not: it is only asked to stop, and keeps its name until
// the node is back or removed, or somebody deletes the pod by force. A fenced pod is asked
// to stop, too, and removed when it must have ended by itself.
//
// g is nil for a node that is ready.
func (n *nodeWork) evict(node *corev1.Node, g *grace) {
	unreachable, off := nodeReady(node) == corev1.ConditionUnknown, outOfService(node)
	if !unreachable && !off && !slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Effect == corev1.TaintEffectNoExecute }) {
		return // without reading its pods
	}
	if unreachable && (n.ages == nil || n.alive(node) && !off) {
		return
	}
	n.explainDelay(node, g)
	if unreachable && g != nil && g.suspended && !off {
		return
	}
	for _, pod := range n.podsOn(node.Name) {
		fenced := (unreachable || off) && resource.FenceAfter(pod) > 0 && slices.Contains(node.Status.DeclaredFeatures, resource.FeatureFence)
		if fenced && pod.DeletionTimestamp != nil {
			if n.ages != nil {
				n.release((&change{}).live(node), pod, n.age(node))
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
		if left := at.Sub(n.now); left > 0 {
			n.plan.again(left)
			continue
		}
		c := (&change{}).live(node)
		why := report{source: evictedBy, reason: "TaintManagerEviction", message: "Deleting the pod: node " + node.Name + " has a taint that it does not tolerate"}
		if unreachable {
			why.message = "Deleting the pod: node " + node.Name + " stopped sending heartbeats"
		}
		switch {
		case unreachable && len(pod.Finalizers) == 0 && !stateful(pod) && resource.FenceAfter(pod) == 0:
			c.remove(pod)
			n.tell(c, pod, why)
		case unreachable && pod.DeletionTimestamp != nil:
			continue // its node decides when the pod may go, or the owner of the finalizer
		case pod.DeletionTimestamp == nil:
			n.disrupt(c, pod)
			n.tell(c, pod, why)
			if fenced {
				n.plan.again(silence(pod) - n.age(node))
			} else if off {
				n.plan.again(0)
			}
		}
		n.plan.add(c)
	}
}

// explainDelay records an event if pods stay on a node for longer than its taints alone allow.
func (n *nodeWork) explainDelay(node *corev1.Node, g *grace) {
	delayed := func(pod *corev1.Pod) bool {
		usual, leaves := n.evictionTime(pod, node, nil)
		at, leavesYet := n.evictionTime(pod, node, g)
		return pod.DeletionTimestamp == nil && leaves && !usual.After(n.now) && (!leavesYet || at.Sub(n.now) > time.Second)
	}
	if g != nil && g.why != "" && slices.ContainsFunc(n.podsOn(node.Name), delayed) {
		n.plan.add(n.trouble(node, report{source: watchedBy, reason: "EvictionDelayed", message: "Pods are not evicted yet: " + g.why +
			". If the machine is off, release them: sheepctl taint node " + node.Name + " " + corev1.TaintNodeOutOfService + "=nodeshutdown:NoExecute"}))
	}
}

// disrupt deletes a pod as a client would, and says in its status why.
func (n *nodeWork) disrupt(c *change, pod *corev1.Pod) {
	marked := pod.DeepCopy()
	setPodCondition(marked, corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue,
		Reason: "DeletionByTaintManager", Message: "Taint manager: deleting due to NoExecute taint"}, n.stamp())
	c.delete(marked, n.now)
}

// evictionTime returns when the pod has to leave the node, and whether it has to at
// all.
func (n *nodeWork) evictionTime(pod *corev1.Pod, node *corev1.Node, g *grace) (at time.Time, leaves bool) {
	for i := range node.Spec.Taints {
		taint := &node.Spec.Taints[i]
		if taint.Effect != corev1.TaintEffectNoExecute {
			continue
		}
		since := n.now
		if taint.TimeAdded != nil {
			since = n.adjust(taint.TimeAdded.Time)
		}
		stay, forever := n.tolerance(pod, taint)
		if forever {
			continue
		}
		end := since.Add(stay)
		if stay == 0 {
			end = n.now // at once; TimeAdded is rounded up, and may be up to a second in the future
		}
		if g != nil && isReadinessTaint(taint) {
			if g.suspended {
				continue
			}
			if restarted := g.start.Add(stay); restarted.After(end) {
				end = restarted
			}
			if end.Before(n.since) { // it fell due without a leader: the agent could not report back
				end = n.since.Add(n.config.NodeMonitorGrace)
			}
		}
		if !leaves || end.Before(at) {
			at, leaves = end, true
		}
	}
	return at, leaves
}

// tolerance is how long a pod may stay after a taint was added. For nodes that are not
// ready or not reachable, a pod without a toleration may stay for the eviction grace.
func (n *nodeWork) tolerance(pod *corev1.Pod, taint *corev1.Taint) (stay time.Duration, forever bool) {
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
	case limited && isReadinessTaint(taint) && int64(stay/time.Second) == resource.TolerationSeconds(n.config.EvictionGrace):
		return n.config.EvictionGrace, false // the default toleration has it rounded up
	case tolerated:
		return stay, !limited
	case isReadinessTaint(taint):
		return n.config.EvictionGrace, false
	}
	return 0, false
}

// dropStranded removes the pods of nodes that have been deleted: no agent is left to
// stop them. A fenced one has to end by itself first.
func (n *nodeWork) dropStranded() {
	for _, name := range n.index().NodesWithPods() {
		if key := (fsm.Key{Resource: resNodes, Name: name}); !n.inScope(key) || n.view.Get(key) != nil {
			continue
		}
		for _, pod := range n.podsOn(name) {
			c, fenced := (&change{}).absent(fsm.Key{Resource: resNodes, Name: name}), resource.FenceAfter(pod) > 0
			if fenced && pod.DeletionTimestamp != nil {
				if n.ages != nil {
					n.release(c, pod, n.heard(name))
				}
				continue
			}
			if len(pod.Finalizers) == 0 && !fenced {
				c.remove(pod)
			} else {
				c.delete(pod, n.now)
			}
			n.plan.add(c)
		}
	}
}
