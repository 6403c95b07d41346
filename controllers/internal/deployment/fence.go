package deployment

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// stoppingFenced returns the fenced pods that are on their way out: the owner's terminating ones, and those of
// its Deployment's other ReplicaSets. Each keeps its place among the replicas until it is gone or has ended,
// so that it never runs beside its replacement. A StatefulSet gets that from the pod's name.
//
// The strategy Recreate is not enough: a Deployment that is paused or scaled in a rollout does not wait.
func (r *pass) stoppingFenced(set *replicator) (pods []*corev1.Pod) {
	mayRun := func(pod *corev1.Pod) bool { return !podutil.Finished(pod) && resource.FenceAfter(pod) > 0 }
	for _, pod := range r.podsOf.By(set.owner) {
		if pod.DeletionTimestamp != nil && mayRun(pod) {
			pods = append(pods, pod)
		}
	}
	if set.template.Annotations[resource.AnnotationFence] == "" {
		return pods
	}
	d := r.deploymentOf(set.owner)
	if d == nil {
		return pods
	}
	for _, other := range r.setsOf.By(d) {
		for _, pod := range r.podsOf.By(other) {
			if other.UID != set.owner.GetUID() && mayRun(pod) {
				pods = append(pods, pod)
			}
		}
	}
	return pods
}

// explainStopping records what a missing pod waits for, if a finalizer may make that last.
func (r *pass) explainStopping(set *replicator, stopping []*corev1.Pod) {
	for _, pod := range stopping {
		if pod.DeletionTimestamp != nil && len(pod.Finalizers) > 0 {
			r.plan.Add(r.WarnBlocked(set.owner, plan.Event{Source: set.source, Reason: "WaitingForFencedPod",
				Message: fmt.Sprintf("The fenced pod %s gets no replacement until it has ended, or its finalizer %s is removed", pod.Name, pod.Finalizers[0])}))
			return
		}
	}
}
