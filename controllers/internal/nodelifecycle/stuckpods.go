package nodelifecycle

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// stuckPodMinAge paces an owner of an unknown kind that puts its next pod on the same node.
const stuckPodMinAge = 15 * time.Second

// moveStuckPods deletes the pods that wait on a node that can start none, so that their owners
// replace them on other nodes. Pods that run stay. So do those that no other node would take, and
// those that have data here: the node may recover in a moment.
func (n *pass) moveStuckPods(node *corev1.Node) {
	at := slices.IndexFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == taintCannotStart })
	if at < 0 || nodeutil.ReadyStatus(node) != corev1.ConditionTrue {
		return
	}
	others := n.otherNodes(node.Name)
	for _, pod := range n.podsOn(node.Name) {
		owner := plan.ControllerOf(pod)
		replaceable := owner != nil && pod.DeletionTimestamp == nil && awaitsStart(pod)
		if !replaceable {
			continue
		}
		belongsHere := toleratesTaint(pod, &node.Spec.Taints[at]) || pinnedByOwner(n.World, pod, owner)
		if belongsHere || !hasAlternative(n.volumes, pod, others) {
			continue
		}
		if n.staysWithData(pod) {
			continue
		}
		if age := n.Elapsed(pod.CreationTimestamp.Time); age >= 0 && age < stuckPodMinAge {
			n.plan.RequeueAfter(stuckPodMinAge - age)
			continue
		}
		why := "node " + node.Name + " cannot start pods"
		marked := pod.DeepCopy()
		podutil.SetCondition(marked, corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: podutil.ReasonEvictedByNode, Message: why}, n.Timestamp())
		c := (&plan.Change{}).IfLive(node).Delete(marked, n.Now)
		n.RecordEvent(c, pod, plan.Event{Source: evictionEventSource, Reason: "TaintManagerEviction", Message: "Deleting the pod: " + why})
		n.plan.Add(c)
	}
}

// staysWithData reports whether a stuck pod has run here and is to be kept, and says so in an event.
func (n *pass) staysWithData(pod *corev1.Pod) bool {
	ties := n.tiesOf(pod)
	if ties.Keep == "" || !podutil.HasRun(pod) {
		return false
	}
	n.plan.Add(n.WarnBlocked(pod, plan.Event{Source: evictionEventSource, Reason: reasonWaitingForNode,
		Message: "Node " + pod.Spec.NodeName + " cannot start pods, but this pod is not moved, because " + ties.Keep + ". Repair the node, or delete the pod"}))
	return true
}

func (n *pass) findOtherNodes(name string) []*corev1.Node {
	return slices.DeleteFunc(n.AllNodes(), func(other *corev1.Node) bool { return other.Name == name || !takesPods(other) })
}

func takesPods(node *corev1.Node) bool {
	return nodeutil.ReadyStatus(node) == corev1.ConditionTrue && !node.Spec.Unschedulable && nodeutil.ConditionStatus(node, conditionCannotStart) != corev1.ConditionTrue
}

// hasAlternative reports whether taints, node affinity and bound volumes allow the pod on one of the nodes.
func hasAlternative(s *volumeutil.Cache, pod *corev1.Pod, nodes []*corev1.Node) bool {
	required := nodeaffinity.GetRequiredNodeAffinity(pod)
	claims := wire.PersistentClaims(pod) // an ephemeral volume is created anew
	return slices.ContainsFunc(nodes, func(node *corev1.Node) bool {
		repels := func(t corev1.Taint) bool {
			return t.Effect != corev1.TaintEffectPreferNoSchedule && !toleratesTaint(pod, &t)
		}
		unreachable := func(claim string) bool {
			c := s.Claim(types.NamespacedName{Namespace: pod.Namespace, Name: claim})
			if c == nil || s.Volume(c.Spec.VolumeName) == nil {
				return c == nil || c.Annotations[volumeutil.AnnotationSelectedNode] == pod.Spec.NodeName
			}
			return !s.NodeMatcher(s.Volume(c.Spec.VolumeName))(node)
		}
		matches, err := required.Match(node)
		return matches && err == nil && !slices.ContainsFunc(node.Spec.Taints, repels) && !slices.ContainsFunc(claims, unreachable)
	})
}

func toleratesTaint(pod *corev1.Pod, taint *corev1.Taint) bool {
	return slices.ContainsFunc(pod.Spec.Tolerations, func(t corev1.Toleration) bool { return t.ToleratesTaint(klog.Background(), taint, false) })
}

// pinnedByOwner reports whether the pod's controller would put its next pod on the same node.
func pinnedByOwner(w *plan.World, pod *corev1.Pod, owner *metav1.OwnerReference) bool {
	template := templateOf(w, pod, owner)
	return owner.Kind == "DaemonSet" || (template != nil && template.Spec.NodeName == pod.Spec.NodeName)
}

// templateOf returns the template of the pod's controller, or nil.
func templateOf(w *plan.World, pod *corev1.Pod, owner *metav1.OwnerReference) *corev1.PodTemplateSpec {
	switch owner.Kind {
	case "ReplicaSet":
		if o := plan.Lookup[*appsv1.ReplicaSet](w, res.ReplicaSets, pod.Namespace, owner.Name); o != nil {
			return &o.Spec.Template
		}
	case "ReplicationController":
		if o := plan.Lookup[*corev1.ReplicationController](w, res.ReplicationControllers, pod.Namespace, owner.Name); o != nil {
			return o.Spec.Template
		}
	case "StatefulSet":
		if o := plan.Lookup[*appsv1.StatefulSet](w, res.StatefulSets, pod.Namespace, owner.Name); o != nil {
			return &o.Spec.Template
		}
	case "Job":
		if o := plan.Lookup[*batchv1.Job](w, res.Jobs, pod.Namespace, owner.Name); o != nil {
			return &o.Spec.Template
		}
	}
	return nil
}

// awaitsStart reports whether the pod has no running container, and needs its node to start one.
func awaitsStart(pod *corev1.Pod) bool {
	return !podutil.Finished(pod) && !podutil.Ready(pod) && !podutil.HasRunningContainer(pod)
}
