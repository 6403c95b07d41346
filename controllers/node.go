package controllers

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// watchedBy is the source of events about lost nodes, evictedBy of those about pods
// that have to leave their node.
const (
	watchedBy = "node-controller"
	evictedBy = "taint-eviction-controller"
)

// An agent sets conditionCannotStart while its machine can start no pod.
const conditionCannotStart corev1.NodeConditionType = "CannotStartPods"

// taintCannotStart follows from that condition.
const taintCannotStart = "shepherd.io/cannot-start-pods"

// errNoPodCIDR is reported for a node if the cluster's range has no free part left.
var errNoPodCIDR = errors.New("no pod CIDR is free")

// nodeWork is one pass over the nodes and their pods.
type nodeWork struct {
	*world
	plan   *plan
	podsOn func(node string) []*corev1.Pod
}

// nodeController returns the node lifecycle controller.
func nodeController(c *Config, gatherAges gatherFunc) controller {
	return controller{
		name:    "node",
		period:  c.NodePeriod,
		steady:  true,
		kinds:   []string{resNodes},
		affects: affectsItself,
		exempt:  true,
		gather:  gatherAges,
		plan:    planNodes,
	}
}

// planNodes gives each node its range of pod addresses and finds out which nodes are
// lost. It taints these, and later evicts their pods. It also writes the leases that
// Kubernetes clients read.
func planNodes(w *world) (*plan, error) {
	n := &nodeWork{world: w, plan: &plan{}, podsOn: memoize(func(node string) []*corev1.Pod { return find[*corev1.Pod](w, index.OnNode(node)) })}
	nodes := w.allNodes()
	ranges, graces := newPodRanges(w, nodes), n.graces(nodes)
	// The grace of a lost node depends on all others, so it is in every pass.
	nodes = slices.DeleteFunc(nodes, func(node *corev1.Node) bool {
		return graces[node.Name] == nil && !w.inScope(fsm.Key{Resource: resNodes, Name: node.Name})
	})
	for _, node := range nodes {
		if node.DeletionTimestamp != nil {
			continue
		}
		// A node gets one update in a pass. The next pass does the rest.
		c := ranges.plan(n.plan, node)
		if len(c.ops) == 0 {
			c = n.judge(node)
		}
		n.plan.add(c)
		if reported := node.Annotations[resource.AnnotationReported]; reported != "" {
			n.plan.add(n.trouble(node, report{source: "node-controller", reason: "SizeNotAccepted", message: fmt.Sprintf(
				"The machine reports more capacity than was accepted. To accept it: sheepctl annotate --overwrite node %s %s=%s",
				node.Name, resource.AnnotationAccepted, reported)}))
		}
		if len(c.ops) == 0 { // else its taints may be outdated
			n.evict(node, graces[node.Name])
			n.moveStuckPods(node)
		}
	}
	n.dropStranded()
	n.renewLeases(nodes)
	return n.plan, w.err
}

// nodeReady is the status of the node's Ready condition, Unknown if it has none.
func nodeReady(node *corev1.Node) corev1.ConditionStatus {
	return nodeCondition(node, corev1.NodeReady)
}

func nodeCondition(node *corev1.Node, kind corev1.NodeConditionType) corev1.ConditionStatus {
	for i := range node.Status.Conditions {
		if c := &node.Status.Conditions[i]; c.Type == kind {
			return c.Status
		}
	}
	return corev1.ConditionUnknown
}

// podRanges knows which ranges of pod addresses are taken.
type podRanges struct {
	*world
	used map[netip.Prefix]string
	next netip.Prefix
}

func newPodRanges(w *world, nodes []*corev1.Node) *podRanges {
	r := &podRanges{world: w, used: map[netip.Prefix]string{},
		next: netip.PrefixFrom(w.config.ClusterCIDR.Addr(), w.config.NodeMask)}
	for _, node := range nodes {
		if prefix, err := netip.ParsePrefix(node.Spec.PodCIDR); err == nil {
			r.used[prefix] = node.Name
		}
	}
	return r
}

// plan gives the node a range and reserves it in the same command. If the node has a
// range already, it makes sure that this is reserved.
func (r *podRanges) plan(p *plan, node *corev1.Node) *change {
	if node.Spec.PodCIDR != "" {
		key := resource.PodCIDRKey(node.Spec.PodCIDR)
		if r.view.Get(key) != nil {
			return &change{}
		}
		return (&change{}).exists(node).reserve(key, node)
	}
	prefix, err := r.free()
	if err != nil {
		p.problem(describe(node, err))
		return &change{}
	}
	r.used[prefix] = node.Name
	updated := node.DeepCopy()
	updated.Spec.PodCIDR, updated.Spec.PodCIDRs = prefix.String(), []string{prefix.String()}
	touch(updated)
	return (&change{}).live(node).reserve(resource.PodCIDRKey(prefix.String()), node).update(node, updated)
}

// free returns the lowest range that is not reserved.
func (r *podRanges) free() (netip.Prefix, error) {
	for prefix := r.next; r.config.ClusterCIDR.Contains(prefix.Addr()); {
		following, err := nextPrefix(prefix)
		if r.used[prefix] == "" && r.view.Get(resource.PodCIDRKey(prefix.String())) == nil {
			return prefix, nil
		}
		if err != nil {
			break
		}
		prefix = following
		r.next = following
	}
	return netip.Prefix{}, fmt.Errorf("%w in %s", errNoPodCIDR, r.config.ClusterCIDR)
}

// age is how long ago the node was last heard of. It is never more than the age of the
// Node object, because the agent of a new node may be about to send its first heartbeat.
// A node that no server has heard of counts from the start of these controllers. Both
// rules can only make a lost node noticed later, never a live one look lost.
func (w *world) age(node *corev1.Node) time.Duration {
	return max(min(w.heard(node.Name), w.elapsed(node.CreationTimestamp.Time)), 0)
}

func (w *world) heard(node string) time.Duration {
	if age, ok := w.ages[node]; ok {
		return age
	}
	return w.now.Sub(w.since)
}

// alive reports whether the node was heard of lately enough.
func (n *nodeWork) alive(node *corev1.Node) bool { return n.age(node) < n.config.NodeMonitorGrace }

// judge updates the node by its last heartbeat. If that is too old, the node's
// conditions become Unknown; only its agent can change them back. The taints follow
// from the Ready condition.
func (n *nodeWork) judge(node *corev1.Node) *change {
	if n.untroubled(node) {
		n.plan.again(n.config.NodeMonitorGrace - n.age(node))
		return &change{}
	}
	updated := node.DeepCopy()
	if n.ages != nil {
		if n.alive(node) {
			if nodeReady(node) != corev1.ConditionUnknown {
				n.plan.again(n.config.NodeMonitorGrace - n.age(node)) // at that time the node counts as lost, unless it is heard of before
			}
		} else {
			n.markUnknown(updated)
			n.markPodsNotReady(node)
		}
	}
	n.recordOutage(updated)
	n.taint(updated)
	c := &change{}
	if !apiequality.Semantic.DeepEqual(node, updated) {
		if !apiequality.Semantic.DeepEqual(node.Spec, updated.Spec) {
			touch(updated)
		}
		c.live(node).update(node, updated)
		if nodeReady(node) != corev1.ConditionUnknown && nodeReady(updated) == corev1.ConditionUnknown {
			n.tell(c, node, report{source: watchedBy, reason: "NodeNotReady", message: "Node " + node.Name + " stopped sending heartbeats", warning: true})
		}
	}
	return c
}

// untroubled reports whether a node is alive, and neither has nor needs a taint. Nearly all are,
// and need not be copied and compared.
func (n *nodeWork) untroubled(node *corev1.Node) bool {
	if n.ages == nil || !n.alive(node) || len(node.Spec.Taints) > 0 {
		return false
	}
	shallow := *node
	n.taint(&shallow)
	return len(shallow.Spec.Taints) == 0
}

// monitored are the conditions that an agent reports.
var monitored = map[corev1.NodeConditionType]bool{
	corev1.NodeReady: true, corev1.NodeMemoryPressure: true, corev1.NodeDiskPressure: true, corev1.NodePIDPressure: true,
}

func (n *nodeWork) markUnknown(node *corev1.Node) {
	hasReady := false
	for i := range node.Status.Conditions {
		c := &node.Status.Conditions[i]
		hasReady = hasReady || c.Type == corev1.NodeReady
		if monitored[c.Type] && c.Status != corev1.ConditionUnknown {
			c.Status, c.LastTransitionTime = corev1.ConditionUnknown, n.stamp()
			c.Reason, c.Message = "NodeStatusUnknown", "Kubelet stopped posting node status."
		}
	}
	if !hasReady {
		node.Status.Conditions = append(node.Status.Conditions, corev1.NodeCondition{
			Type: corev1.NodeReady, Status: corev1.ConditionUnknown, LastTransitionTime: n.stamp(),
			Reason: "NodeStatusNeverUpdated", Message: "Kubelet never posted node status.",
		})
	}
}

// markPodsNotReady makes the pods of a lost node NotReady, so that services send them
// no requests. When its agent is back, it reports their state again.
func (n *nodeWork) markPodsNotReady(node *corev1.Node) {
	for _, pod := range n.podsOn(node.Name) {
		if !ready(pod) {
			continue
		}
		updated := pod.DeepCopy()
		setPodCondition(updated, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse,
			Reason: "NodeNotReady", Message: "Node is not ready"}, n.stamp())
		n.plan.add((&change{}).exists(node).update(pod, updated))
	}
}

// taint sets the taints that follow from the node's conditions, and removes those that
// do not.
func (n *nodeWork) taint(node *corev1.Node) {
	status := nodeReady(node)
	wanted := map[string]bool{
		corev1.TaintNodeNotReady:      status == corev1.ConditionFalse,
		corev1.TaintNodeUnreachable:   status == corev1.ConditionUnknown,
		corev1.TaintNodeUnschedulable: node.Spec.Unschedulable,
		taintCannotStart:              nodeCondition(node, conditionCannotStart) == corev1.ConditionTrue,
		// Of these the effect is milder than elsewhere: who fills one node after the other
		// could else keep everybody's new pods off all of them.
		corev1.TaintNodeDiskPressure:   nodeCondition(node, corev1.NodeDiskPressure) == corev1.ConditionTrue,
		corev1.TaintNodeMemoryPressure: nodeCondition(node, corev1.NodeMemoryPressure) == corev1.ConditionTrue,
	}
	var taints []corev1.Taint
	have := map[string]bool{}
	for _, taint := range node.Spec.Taints {
		if needed, ours := wanted[taint.Key]; ours && !needed {
			continue
		}
		if taint.Effect == corev1.TaintEffectNoExecute && taint.TimeAdded == nil {
			now := n.stampUp()
			taint.TimeAdded = &now // tolerationSeconds count from here
		}
		have[taint.Key+string(taint.Effect)] = true
		taints = append(taints, taint)
	}
	add := func(key string, effects ...corev1.TaintEffect) {
		for _, effect := range effects {
			if wanted[key] && !have[key+string(effect)] {
				now := n.stampUp()
				taints = append(taints, corev1.Taint{Key: key, Effect: effect, TimeAdded: &now})
			}
		}
	}
	add(corev1.TaintNodeNotReady, corev1.TaintEffectNoSchedule, corev1.TaintEffectNoExecute)
	add(corev1.TaintNodeUnreachable, corev1.TaintEffectNoSchedule, corev1.TaintEffectNoExecute)
	add(corev1.TaintNodeUnschedulable, corev1.TaintEffectNoSchedule)
	add(taintCannotStart, corev1.TaintEffectNoSchedule)
	add(corev1.TaintNodeDiskPressure, corev1.TaintEffectPreferNoSchedule)
	add(corev1.TaintNodeMemoryPressure, corev1.TaintEffectPreferNoSchedule)
	node.Spec.Taints = taints
}

// nodeOwner is the reference from a lease to its node.
func nodeOwner(node *corev1.Node) []metav1.OwnerReference {
	return []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID}}
}
