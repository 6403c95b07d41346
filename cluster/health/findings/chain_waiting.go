package findings

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	scheduling "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/klog/v2"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/nodeloss"
)

// behindWaiting returns the node whose state keeps a pod waiting. That hides the pod's finding, so the node must
// suit the pod by its selectors, taints, size and volumes.
func (c *chain) behindWaiting(pod *corev1.Pod) link {
	fitsNoNode := func(claim name) bool { return fitsNoNode(c.view, claim) }
	if len(pod.Spec.SchedulingGates) > 0 || slices.ContainsFunc(claimsOf(pod), fitsNoNode) {
		return link{}
	}
	refused := wasRefused(pod)
	allDown := len(c.downNodes) == len(c.nodes)
	for _, n := range c.downNodes {
		lost := wire.HealthOf(n.object) == wire.NodeDown // a node that is only silent still gets pods
		passedOver := refused && lost && !cordonRepels(n.object, pod)
		if (allDown || passedOver) && c.suits(pod, n.object) {
			return link{cause: c.found(nodeKey(n.object.Name))}
		}
	}
	for _, n := range c.cordonedNodes {
		if refused && cordonRepels(n.object, pod) && c.suits(pod, n.object) {
			return link{cause: c.cordonFor(n, pod), alternative: c.howToUntie(pod)}
		}
	}
	if refused {
		return link{alternative: c.howToUntie(pod)}
	}
	return link{}
}

// howToUntie returns a sentence about the move that would let a pod run on another node, or "".
func (c *chain) howToUntie(pod *corev1.Pod) string {
	for _, claim := range claimsOf(pod) {
		bound := c.volumeOf(claim)
		if len(c.nodes) > 1 && outlives(claim, pod) && bound != nil && resource.IsLocalData(bound) {
			return fmt.Sprintf(". The claim %s ties the pod %s to node %s: to run it on another node, run `%s`",
				claim.Name, pod.Name, resource.NodeOfVolume(bound), volumemove.Command(claim.String()))
		}
	}
	if home := c.dataNodeOf(pod); home != nil {
		return fmt.Sprintf(". The pod %s waits for node %s, which has the data of its hostPath: to start it elsewhere without that data, "+
			"run `sheepctl annotate --overwrite pod %[1]s -n %[3]s %[4]s=true`", pod.Name, home.Name, pod.Namespace, wire.AnnotationRebalance)
	}
	return ""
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

func (v *view) suits(pod *corev1.Pod, n *corev1.Node) bool {
	if v.volumePlacement == nil {
		v.volumePlacement = nodeloss.New(nil, nil)
		v.volumePlacement.SetVolumes(v.Volumes)
	}
	if home := v.dataNodeOf(pod); home != nil && home.Name != n.Name && v.volumePlacement.Suits(pod, home) {
		return false
	}
	return v.volumePlacement.Suits(pod, n)
}

// dataNodeOf returns the node that has the data of a waiting pod's hostPath, or nil.
func (v *view) dataNodeOf(pod *corev1.Pod) *corev1.Node {
	if n := v.nodeByName[v.tiesOf(pod).DataNode]; n != nil {
		return n.object
	}
	return nil
}

// fitsNoNode reports whether a claim keeps a new pod from every node.
func fitsNoNode(v *view, claim name) bool {
	c := byName(&v.claims, v.Claims)[claim]
	if c == nil {
		return v.missing(claimInput) == nil && v.nodesOfClaims()[claim] == ""
	}
	if c.DeletionTimestamp != nil || c.Status.Phase == corev1.ClaimLost {
		return true
	}
	return slices.Contains(c.Spec.AccessModes, corev1.ReadWriteOncePod) && slices.ContainsFunc(v.usersOf(claim), wire.PodActive)
}
