package nodelifecycle

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
	"github.com/shepherd-project/shepherd/fsm"
)

// eventSource is the source of events about lost nodes, evictionEventSource of those about pods
// that have to leave their node.
const (
	eventSource         = "node-controller"
	evictionEventSource = "taint-eviction-controller"
)

// pass is one pass over the nodes and their pods.
type pass struct {
	*plan.World
	plan   *plan.Plan
	podsOn func(node string) []*corev1.Pod
	tiesOf func(*corev1.Pod) resource.Ties
	// otherNodes returns the nodes that take pods, without the named one.
	otherNodes func(name string) []*corev1.Node
	volumes    *volumeutil.Cache
	// overloaded is set while the servers probably miss heartbeats; see overload.go.
	overloaded bool
}

// Controller returns the node lifecycle controller.
func Controller(c *config.Config, gatherAges plan.GatherFunc) plan.Controller {
	return plan.Controller{
		Name:          "node",
		Period:        c.NodePeriod,
		FixedPeriod:   true,
		Kinds:         []string{res.Nodes, res.ServiceCIDRs, res.Attachments},
		Affects:       affects,
		SkipAdmission: true,
		Gather:        gatherAges,
		Plan:          Plan,
	}
}

func affects(i *plan.Impact) {
	switch i.Key.Resource {
	case res.Nodes:
		i.Add(i.Key)
	case res.Attachments: // a finished detach may release a pod
		for _, a := range plan.Versions[*storagev1.VolumeAttachment](i) {
			if i.Deleted && i.Index().IsUnreachable(a.Spec.NodeName) {
				i.Add(fsm.Key{Resource: res.Nodes, Name: a.Spec.NodeName})
			}
		}
	default:
		i.Add(plan.Everything) // the cluster may have gained an IP family
	}
}

// Plan allocates a pod CIDR to each node, taints the nodes without heartbeats, and later evicts
// their pods. It also renews the Leases that Kubernetes clients read.
func Plan(w *plan.World) (*plan.Plan, error) {
	n := &pass{World: w, plan: &plan.Plan{}, podsOn: plan.Memoize(func(node string) []*corev1.Pod { return plan.Find[*corev1.Pod](w, index.OnNode(node)) })}
	n.tiesOf = plan.Memoize(n.readTies)
	n.otherNodes = plan.Memoize(n.findOtherNodes)
	n.volumes = volumeutil.NewCache(w)
	nodes := w.AllNodes()
	n.overloaded = n.missesHeartbeats(nodes)
	cidrs, graces := newCIDRAllocator(w, nodes), n.graces(nodes)
	// The grace of a lost node depends on all others, so it is in every pass.
	nodes = slices.DeleteFunc(nodes, func(node *corev1.Node) bool {
		return graces[node.Name] == nil && wire.VerdictOf(node) != wire.Lost && !w.InScope(fsm.Key{Resource: res.Nodes, Name: node.Name})
	})
	for _, node := range nodes {
		if node.DeletionTimestamp != nil {
			continue
		}
		// A node gets one update in a pass. The next pass does the rest.
		c := cidrs.plan(n.plan, node)
		if len(c.Ops) == 0 {
			c = n.updateHealth(node)
		}
		if len(c.Ops) == 0 {
			c = n.recordSharedClaims(node)
		}
		n.plan.Add(c)
		if reported := node.Annotations[resource.AnnotationReported]; reported != "" {
			n.plan.Add(n.WarnBlocked(node, plan.Event{Source: "node-controller", Reason: "SizeNotAccepted", Message: fmt.Sprintf(
				"The machine reports more capacity than was accepted. To accept it: sheepctl annotate --overwrite node %s %s=%s",
				node.Name, resource.AnnotationAccepted, reported)}))
		}
		if len(c.Ops) == 0 { // else its taints may be outdated
			n.evict(node, graces[node.Name], n.releaseSingleWriters(node))
			n.explainWaiting(node)
			n.moveStuckPods(node)
		}
	}
	n.deleteOrphanedPods()
	n.renewLeases(nodes)
	return n.plan, w.Err
}

// alive reports whether the node's last heartbeat is within its timeout.
func (n *pass) alive(node *corev1.Node) bool { return n.NodeAge(node) < n.heartbeatTimeout(node) }

// updateHealth updates the node by its last heartbeat. If that is too old, the node's
// conditions become Unknown; only its agent can change them back. The taints follow
// from the Ready condition.
func (n *pass) updateHealth(node *corev1.Node) *plan.Change {
	if n.healthyAndUntainted(node) {
		n.plan.RequeueAfter(n.heartbeatTimeout(node) - n.NodeAge(node))
		return &plan.Change{}
	}
	updated := node.DeepCopy()
	if n.Ages != nil {
		if n.alive(node) {
			if nodeutil.ReadyStatus(node) != corev1.ConditionUnknown {
				n.plan.RequeueAfter(n.heartbeatTimeout(node) - n.NodeAge(node)) // the node is lost then, unless it sends a heartbeat
			}
		} else {
			n.markUnknown(updated)
			n.markPodsNotReady(node)
		}
	}
	n.recordOutage(updated)
	n.recordRepair(updated)
	n.syncTaints(updated)
	c := &plan.Change{}
	if !apiequality.Semantic.DeepEqual(node, updated) {
		if !apiequality.Semantic.DeepEqual(node.Spec, updated.Spec) {
			plan.BumpGeneration(updated)
		}
		c.IfLive(node).Update(node, updated)
		if nodeutil.ReadyStatus(node) != corev1.ConditionUnknown && nodeutil.ReadyStatus(updated) == corev1.ConditionUnknown {
			n.RecordEvent(c, node, plan.Event{Source: eventSource, Reason: "NodeNotReady", Message: "Node " + node.Name + " stopped sending heartbeats", Warning: true})
		}
	}
	return c
}

// healthyAndUntainted reports whether a node is alive, and neither has nor needs a taint. Nearly all are,
// and need not be copied and compared.
func (n *pass) healthyAndUntainted(node *corev1.Node) bool {
	if n.Ages == nil || !n.alive(node) || len(node.Spec.Taints) > 0 {
		return false
	}
	shallow := *node
	n.syncTaints(&shallow)
	return len(shallow.Spec.Taints) == 0
}

// monitored are the conditions that an agent reports.
var monitored = map[corev1.NodeConditionType]bool{
	corev1.NodeReady: true, corev1.NodeMemoryPressure: true, corev1.NodeDiskPressure: true, corev1.NodePIDPressure: true,
}

func (n *pass) markUnknown(node *corev1.Node) {
	hasReady := false
	for i := range node.Status.Conditions {
		c := &node.Status.Conditions[i]
		hasReady = hasReady || c.Type == corev1.NodeReady
		if monitored[c.Type] && c.Status != corev1.ConditionUnknown {
			c.Status, c.LastTransitionTime = corev1.ConditionUnknown, n.Timestamp()
			c.Reason, c.Message = "NodeStatusUnknown", "Kubelet stopped posting node status."
		}
	}
	if !hasReady {
		node.Status.Conditions = append(node.Status.Conditions, corev1.NodeCondition{
			Type: corev1.NodeReady, Status: corev1.ConditionUnknown, LastTransitionTime: n.Timestamp(),
			Reason: "NodeStatusNeverUpdated", Message: "Kubelet never posted node status.",
		})
	}
}

// markPodsNotReady makes the pods of a lost node NotReady, so that services send them
// no requests. When its agent is back, it reports their state again.
func (n *pass) markPodsNotReady(node *corev1.Node) {
	for _, pod := range n.podsOn(node.Name) {
		if !podutil.Ready(pod) {
			continue
		}
		updated := pod.DeepCopy()
		podutil.SetCondition(updated, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse,
			Reason: podutil.ReasonNodeNotReady, Message: "Node is not ready"}, n.Timestamp())
		n.plan.Add((&plan.Change{}).IfExists(node).Update(pod, updated))
	}
}
