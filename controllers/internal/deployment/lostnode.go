package deployment

import (
	"cmp"
	"fmt"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// maxLostPerReplica limits the pods that do not count. Another scheduler or a webhook may put each
// replacement on the lost node too.
const maxLostPerReplica = 2

// splitLost separates the active pods of an owner into those that count as replicas, and those on
// lost nodes that get a replacement. These are not deleted here: the node controller evicts them at
// the usual time, or they count again when their node returns.
func (r *pass) splitLost(replicas int, pods []*corev1.Pod) (counted, lost []*corev1.Pod) {
	if r.Index().Count(index.Unreachable, 1) == 0 {
		return pods, nil
	}
	for _, pod := range pods {
		if len(lost) < maxLostPerReplica*replicas && r.replacedEarly(pod) {
			lost = append(lost, pod)
		} else {
			counted = append(counted, pod)
		}
	}
	return counted, lost
}

// deploymentOf returns the Deployment that controls a ReplicaSet, or nil.
func (r *pass) deploymentOf(set plan.Object) *appsv1.Deployment {
	d, _ := plan.Decode[*appsv1.Deployment](r.World, r.ControllerIn(res.Deployments, set))
	return d
}

// nodeOf returns the pod's node, or nil.
func (r *pass) nodeOf(pod *corev1.Pod) *corev1.Node {
	return plan.Lookup[*corev1.Node](r.World, res.Nodes, "", pod.Spec.NodeName)
}

// replacedEarly reports whether the pod is on a lost node, and may run twice.
func (r *pass) replacedEarly(pod *corev1.Pod) bool {
	return r.onLostNode(pod) && !podutil.ToleratesLonger(pod, r.Config.EvictionGrace) && whyNoEarlyCopy(r.tiesOf(pod)) == ""
}

func whyNoEarlyCopy(ties resource.Ties) string {
	return cmp.Or(ties.Stay, ties.Once, ties.NoCopy, ties.NoEarlyCopy)
}

// sharingChanged reports whether a change of a Node has told which of its pods are no single writers.
func sharingChanged(versions []*corev1.Node) bool {
	const key = resource.AnnotationSharedClaims
	return len(versions) == 2 && versions[0].Annotations[key] != versions[1].Annotations[key]
}

func (r *pass) onLostNode(pod *corev1.Pod) bool {
	if !r.Index().IsUnreachable(pod.Spec.NodeName) {
		return false
	}
	node := r.nodeOf(pod)
	return node != nil && wire.VerdictOf(node) == wire.Lost
}

// explainReplacements adds an event about the lost pods to the changes that create pods.
func (r *pass) explainReplacements(set *replicator, lost []*corev1.Pod, changes []*plan.Change) []*plan.Change {
	if len(lost) == 0 || len(changes) == 0 || len(changes[0].Created) == 0 {
		return changes
	}
	var names []string
	for _, pod := range lost {
		names = append(names, pod.Name+" on "+pod.Spec.NodeName)
	}
	r.RecordEvent(changes[0], set.owner, plan.Event{Source: set.source, Reason: "ReplacingLostPods", Warning: true,
		Message: fmt.Sprintf("Replacing the pods of lost nodes, which stay until their node returns or they are evicted: %s", strings.Join(names, ", "))})
	return changes
}

// explainWaiting records why one of the counted pods gets no replacement, although its node is lost.
func (r *pass) explainWaiting(set *replicator, counted []*corev1.Pod) {
	if r.Index().Count(index.Unreachable, 1) == 0 {
		return
	}
	for _, pod := range counted {
		if !r.onLostNode(pod) {
			continue
		}
		ties := r.tiesOf(pod)
		why := whyNoEarlyCopy(ties)
		if why == "" {
			continue
		}
		until := "until it is evicted from node " + pod.Spec.NodeName
		if ties.Stay != "" || (ties.Once != "" && resource.FenceAfter(pod) == 0) {
			until = "while it may still run on node " + pod.Spec.NodeName
		}
		r.plan.Add(r.WarnBlocked(set.owner, plan.Event{Source: set.source, Reason: "WaitingForLostNode",
			Message: fmt.Sprintf("Pod %s gets no replacement %s, because %s", pod.Name, until, why)}))
		return
	}
}
