package deployment

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// stoppingFenced returns the terminating fenced pods of an owner. Each keeps its place among the replicas
// until it is gone or has ended, so that it never runs beside its replacement. A StatefulSet gets that from
// the pod's name. Across ReplicaSets, the strategy Recreate does it, which validation requires.
func (r *pass) stoppingFenced(set *replicator) (pods []*corev1.Pod) {
	for _, pod := range r.podsOf.By(set.owner) {
		if pod.DeletionTimestamp != nil && !podutil.Finished(pod) && resource.FenceAfter(pod) > 0 {
			pods = append(pods, pod)
		}
	}
	return pods
}

// explainStopping records what a missing pod waits for, if a finalizer may make that last.
func (r *pass) explainStopping(set *replicator, stopping []*corev1.Pod) {
	for _, pod := range stopping {
		if len(pod.Finalizers) > 0 {
			r.plan.Add(r.WarnBlocked(set.owner, plan.Event{Source: set.source, Reason: "WaitingForFencedPod",
				Message: fmt.Sprintf("The fenced pod %s gets no replacement until it has ended, or its finalizer %s is removed", pod.Name, pod.Finalizers[0])}))
			return
		}
	}
}
