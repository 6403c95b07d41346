package deployment

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// returnDelay is how long the surplus stays after a node's return. Its pods still have the status
// from before the loss, and a machine that has rebooted needs a moment to correct that.
const returnDelay = 10 * time.Second

// surplus chooses which pods to delete now, of n that are too many.
//
// A surplus that nobody has asked for comes from copies: those of a lost node's pods, or that of a
// move that was given up. If the pods may have data (resource.Ties.Keep), those stay that wrote some first. Among
// equals the newest ones go, because a copy is always newer than its original. While an original is not available, one copy stays too,
// so that neither the data nor the service is lost. A rollout does not wait: it needs the surge, and
// is to replace the originals anyway.
func (r *pass) surplus(set *replicator, pods []*corev1.Pod, n int) []*corev1.Pod {
	if r.awaitReturned(set, pods) {
		return nil
	}
	usual := podcontrol.RankForSpread(pods, r.doubtful)[:n]
	if set.replicas == 0 || !slices.ContainsFunc(pods, r.kept) {
		return usual
	}
	ranked := podcontrol.RankForData(r.World, pods, r.worth)
	copies := podcontrol.RankForSpread(ranked[:n], r.doubtful) // those that serve come last
	awaited := slices.DeleteFunc(ranked[n:], func(pod *corev1.Pod) bool { return r.count([]*corev1.Pod{pod}, set.minReady).available > 0 })
	if set.scaled() && !slices.ContainsFunc(awaited, r.interrupted) {
		return usual
	}
	needed := min(len(awaited), int(r.count(copies, 0).ready))
	if needed == 0 {
		return copies
	}
	if d := r.deploymentOf(set.owner); d != nil && r.rollingOut(set, d) {
		return usual
	}
	r.plan.Add(r.WarnBlocked(set.owner, plan.Event{Source: set.source, Reason: "SurplusKept", Message: fmt.Sprintf(
		"A surplus pod stays until the older pod %s is available again. To give up that pod and its data, delete it", awaited[0].Name)}))
	return copies[:n-needed]
}

func (r *pass) tiesOf(pod *corev1.Pod) resource.Ties {
	ties, err := resource.TiesOf(r.Decoder, r.View, pod)
	if err != nil {
		r.plan.AddProblem(plan.ObjectError(pod, err))
	}
	return ties
}

// kept reports whether the pod has something on its node that a copy lacks.
func (r *pass) kept(pod *corev1.Pod) bool { return pod.Spec.NodeName != "" && r.tiesOf(pod).Keep != "" }

// worth ranks what the pod's deletion would lose. Only a node that is heard can vouch for an empty volume.
func (r *pass) worth(pod *corev1.Pod) podcontrol.Worth {
	if !r.kept(pod) {
		return podcontrol.Nothing
	}
	ties, node := r.tiesOf(pod), r.nodeOf(pod)
	unheard := node != nil && wire.HealthOf(node) != wire.NodeHealthy
	if ties.Written != "" || (ties.OwnData != "" && unheard) {
		return podcontrol.Data
	}
	return podcontrol.Place
}

// interrupted reports whether the pod's node has had a verdict in the pod's lifetime.
func (r *pass) interrupted(pod *corev1.Pod) bool {
	node := r.nodeOf(pod)
	return node != nil && (r.Index().IsUnreachable(node.Name) || nodeutil.ReturnedAt(node).After(pod.CreationTimestamp.Time))
}

// awaitReturned reports whether it is too early to choose the surplus, because the node of one of
// the pods has just returned. It asks for a pass when that time is over.
func (r *pass) awaitReturned(set *replicator, pods []*corev1.Pod) bool {
	if set.replicas == 0 {
		return false
	}
	for _, pod := range pods {
		node := r.nodeOf(pod)
		if node == nil || nodeutil.ReturnedAt(node).IsZero() {
			continue
		}
		if left := returnDelay - r.Elapsed(nodeutil.ReturnedAt(node)); left > 0 && left < plan.MaxClockSkew {
			r.plan.RequeueAfter(left)
			return true
		}
	}
	return false
}

// doubtful reports whether a pod's status cannot be trusted, because its node is unreachable or removed.
func (r *pass) doubtful(pod *corev1.Pod) bool {
	return r.Index().IsUnreachable(pod.Spec.NodeName) || r.View.Get(fsm.Key{Resource: res.Nodes, Name: pod.Spec.NodeName}) == nil
}
