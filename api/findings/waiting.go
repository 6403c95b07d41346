package findings

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	scheduling "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/klog/v2"

	"github.com/shepherd-project/shepherd/api/findings/internal/nodeloss"
	"github.com/shepherd-project/shepherd/api/wire"
)

// traceWaiting looks for a node whose state keeps a pod waiting. A lost node becomes the finding's cause, and
// a cordoned one makes it planned for a while. Both hide the finding, so the node must suit the pod.
func (v *verdict) traceWaiting(f *Finding, pod *corev1.Pod) {
	if len(pod.Spec.SchedulingGates) > 0 || slices.ContainsFunc(claimsOf(pod), v.fitsNoNode) {
		return
	}
	refused := wasRefused(pod)
	allDown := len(v.downNodes) == len(v.nodes)
	for _, n := range v.downNodes {
		lost := wire.HealthOf(n.object) == wire.NodeDown // a node that is only silent still gets pods
		passedOver := refused && lost && !cordonRepels(n.object, pod)
		if (allDown || passedOver) && v.suits(pod, n.object) {
			f.CausedBy = v.downKey(n.object.Name)
			break
		}
	}
	f.Planned = refused && v.age(pod) < maintenanceTime && slices.ContainsFunc(v.cordonedNodes, func(n *node) bool {
		return cordonRepels(n.object, pod) && v.suits(pod, n.object)
	})
}

// wasRefused reports whether a scheduler has tried the nodes for a pod that has none.
func wasRefused(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodScheduled && c.Reason != corev1.PodReasonSchedulerError
	})
}

func cordonRepels(n *corev1.Node, pod *corev1.Pod) bool {
	cordon := &corev1.Taint{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule}
	return n.Spec.Unschedulable && !scheduling.TolerationsTolerateTaint(klog.Background(), pod.Spec.Tolerations, cordon, false)
}

func (v *verdict) suits(pod *corev1.Pod, n *corev1.Node) bool {
	if v.volumePlacement == nil {
		v.volumePlacement = nodeloss.New(nil, nil)
		v.volumePlacement.SetVolumes(v.Volumes)
	}
	return v.volumePlacement.Suits(pod, n)
}

// fitsNoNode reports whether a claim keeps a new pod from every node.
func (v *verdict) fitsNoNode(claim name) bool {
	c := byName(&v.claims, v.Claims)[claim]
	if c == nil {
		return v.Missing[claimResource] == nil && v.nodesOfClaims()[claim] == ""
	}
	if c.DeletionTimestamp != nil || c.Status.Phase == corev1.ClaimLost {
		return true
	}
	return slices.Contains(c.Spec.AccessModes, corev1.ReadWriteOncePod) && v.isHeld(claim)
}

// isHeld reports whether a claim has a pod that is on a node and will stay.
func (v *verdict) isHeld(claim name) bool {
	if v.heldClaims == nil {
		v.heldClaims = map[name]bool{}
		for _, p := range v.Pods {
			if p.Spec.NodeName == "" || !wire.PodActive(p) {
				continue
			}
			for _, held := range claimsOf(p) {
				v.heldClaims[held] = true
			}
		}
	}
	return v.heldClaims[claim]
}
