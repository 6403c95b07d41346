package scheduling

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
)

// dataNode is scheduler.Source.DataNode.
//
// The tie ends when the operator has given the node up, or when the pod could never run there. A cordon, a taint and
// an outage pass, so the pod waits for them to end.
func (s *volumeBinder) dataNode(pod *corev1.Pod) string {
	if !s.hasHostPath(pod) {
		return ""
	}
	ties, _ := resource.TiesOf(s.Decoder, s.View, pod) // the controller of an owner that cannot be read reports that
	if ties.DataNode == "" {
		return ""
	}
	node := s.Node(ties.DataNode)
	if node == nil || node.DeletionTimestamp != nil || isReleased(node) {
		return ""
	}
	if allowed, err := nodeaffinity.GetRequiredNodeAffinity(pod).Match(node); err != nil || !allowed {
		return ""
	}
	isElsewhere := func(claim types.NamespacedName) bool {
		volume := s.VolumeOf(claim)
		return volume != nil && !s.NodeMatcher(volume)(node)
	}
	if slices.ContainsFunc(volumeutil.ClaimsOf(pod), isElsewhere) {
		return ""
	}
	return node.Name
}

// isReleased does not wait until the node is NotReady, because the taint has evicted its pods already.
func isReleased(node *corev1.Node) bool {
	isRelease := func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeOutOfService }
	return wire.HealthOf(node) == wire.NodeDown && slices.ContainsFunc(node.Spec.Taints, isRelease)
}

func (s *volumeBinder) hasHostPath(pod *corev1.Pod) bool {
	inline := slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.HostPath != nil })
	return inline || slices.ContainsFunc(volumeutil.ClaimsOf(pod), func(claim types.NamespacedName) bool {
		volume := s.VolumeOf(claim)
		return volume != nil && volume.Spec.HostPath != nil
	})
}

// blockingPredecessor returns the old pod of an only replica, if nothing else keeps the new pod from their data.
// It returns nil for any other pod that fits nowhere. For such a replica it takes time in the number of nodes.
func (s *volumeBinder) blockingPredecessor(pod *corev1.Pod) (*corev1.Pod, error) {
	if !s.hasHostPath(pod) && len(volumeutil.ClaimsOf(pod)) == 0 {
		return nil, nil
	}
	old := s.predecessorOf(pod)
	if old == nil || s.preFilter(pod) != "" || s.checkPredecessors(pod) != "" {
		return nil, nil
	}
	for _, p := range []*corev1.Pod{pod, old} {
		if ties, err := resource.TiesOf(s.Decoder, s.View, p); !ties.Local {
			return nil, err
		}
	}
	trial, source := newVolumeBinder(s.World), schedulerSource(s.World)
	source.CountVolumes = trial.count
	source.DataNode = trial.dataNode
	if blocks, err := scheduler.NewFromSource(s.AllNodes(), trial.filter, source).FitsOnlyInPlaceOf(pod, old); !blocks {
		return nil, err
	}
	return old, nil
}

// predecessorOf returns a pod with a node of another revision, if the pod's Deployment has one replica, or else nil.
func (s *volumeBinder) predecessorOf(pod *corev1.Pod) *corev1.Pod {
	own, ok := plan.Decode[*appsv1.ReplicaSet](s.World, s.ControllerIn(res.ReplicaSets, pod))
	if !ok {
		return nil
	}
	d, ok := plan.Decode[*appsv1.Deployment](s.World, s.ControllerIn(res.Deployments, own))
	if !ok || ptr.Deref(d.Spec.Replicas, 1) != 1 {
		return nil
	}
	podsOf := plan.NewOwned[*corev1.Pod](s.World, res.Pods)
	for _, set := range plan.NewOwned[*appsv1.ReplicaSet](s.World, res.ReplicaSets).By(d) {
		for _, other := range podsOf.By(set) {
			if set.UID != own.UID && other.Spec.NodeName != "" && !podutil.Finished(other) {
				return other
			}
		}
	}
	return nil
}

// whyWaits returns the reason and the message for a pod that fits nowhere, and for which no other pod has to go.
func (s *volumeBinder) whyWaits(p *plan.Plan, pod *corev1.Pod, unfit *scheduler.FitError) (reason, message string) {
	old, err := s.blockingPredecessor(pod)
	if err != nil {
		p.AddProblem(plan.ObjectError(pod, err))
	}
	if old != nil {
		return podutil.ReasonAwaitsPredecessor, fmt.Sprintf("The pod needs the data on node %s, and fits there once pod %s has ended.", old.Spec.NodeName, old.Name)
	}
	message = unfit.Error()
	if node := s.dataNode(pod); node != "" {
		message += fmt.Sprintf(" The pod waits for node %s, which has its data. To start without that data, run: sheepctl annotate --overwrite pod %s -n %s %s=true",
			node, pod.Name, pod.Namespace, wire.AnnotationRebalance)
	}
	return corev1.PodReasonUnschedulable, message
}
