package deployment

import (
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// In Kubernetes, each rise of a count is progress, even after a fall. So pods that restart, flap or are replaced
// put the deadline off forever. With automatic rollback, a rollout must instead get further than it has ever been.
const (
	// furthestAnnotation is on the new ReplicaSet during such a rollout. furthestFormat is a stored format.
	furthestAnnotation = "shepherd.io/furthest-progress"
	furthestFormat     = "updated=%d ready=%d available=%d old=%d"
)

// furthest has the highest counts of a rollout's new pods so far, and the lowest count of its old pods.
type furthest struct{ updated, ready, available, old int32 }

func (ro *rollout) rollsBack() bool {
	return ro.updated.Annotations[wire.AnnotationAutoRollback] == "true"
}

// advance reports whether the rollout has made progress since the stored status, and notes how far it has come.
func (ro *rollout) advance() bool {
	status := &ro.updated.Status
	if !ro.rollsBack() || ro.newSet == nil {
		return countsImproved(&ro.current.Status, status)
	}
	f := furthest{
		updated:   status.UpdatedReplicas,
		ready:     ro.countNew(neverRestarted).ready,
		available: ro.counted[ro.newSet.UID].available,
		old:       status.Replicas - status.UpdatedReplicas,
	}
	before, known := furthestOf(ro.newSet)
	if known {
		f.updated = max(f.updated, before.updated)
		f.ready = max(f.ready, before.ready)
		f.available = max(f.available, before.available)
		f.old = min(f.old, before.old)
	}
	text := fmt.Sprintf(furthestFormat, f.updated, f.ready, f.available, f.old)
	metav1.SetMetaDataAnnotation(&ro.newSet.ObjectMeta, furthestAnnotation, text)
	if !known {
		return countsImproved(&ro.current.Status, status)
	}
	return f != before
}

// furthestOf treats an unreadable annotation like a missing one. That can only delay a rollback.
func furthestOf(set *appsv1.ReplicaSet) (f furthest, known bool) {
	_, err := fmt.Sscanf(set.Annotations[furthestAnnotation], furthestFormat, &f.updated, &f.ready, &f.available, &f.old)
	return f, err == nil
}

// forgetProgress removes the notes of the rollouts that are over, so that another attempt starts from nothing.
func (ro *rollout) forgetProgress() {
	for _, set := range ro.sets {
		if set != ro.newSet || !ro.rollsBack() || ro.complete(&ro.updated.Status) {
			delete(set.Annotations, furthestAnnotation)
		}
	}
}

// countsImproved is Kubernetes' test for progress.
func countsImproved(before, after *appsv1.DeploymentStatus) bool {
	return after.UpdatedReplicas > before.UpdatedReplicas ||
		after.Replicas-after.UpdatedReplicas < before.Replicas-before.UpdatedReplicas ||
		after.ReadyReplicas > before.ReadyReplicas || after.AvailableReplicas > before.AvailableReplicas
}

// awaitsMinReady reports whether a new pod has been ready since the deadline, and only lacks minReadySeconds. After
// a restart its readiness was no progress, but it may work now. Each pod gets that chance once.
func (ro *rollout) awaitsMinReady(deadline time.Time) bool {
	if !ro.rollsBack() || ro.newSet == nil {
		return false
	}
	inTime := ro.countNew(func(pod *corev1.Pod) bool { return ro.unchangedSince(pod, deadline) })
	return inTime.ready > inTime.available
}

// waitNeedsMoreTime reports whether the wait for a pod's port has used up half of the deadline. Kubernetes has no
// such wait, so it must not fail a rollout. It ends by itself.
func (ro *rollout) waitNeedsMoreTime(progressing *appsv1.DeploymentCondition) bool {
	if ro.notAccepting == 0 || progressing == nil {
		return false
	}
	seconds, _ := progressDeadline(ro.updated)
	return 2*ro.Elapsed(progressing.LastUpdateTime.Time) >= time.Duration(seconds)*time.Second
}

// awaitsTrial is like awaitsMinReady for a pod that only lacks the end of its trial. That end is progress.
func (ro *rollout) awaitsTrial(deadline time.Time) bool {
	return slices.ContainsFunc(ro.tried, func(pod *corev1.Pod) bool { return ro.unchangedSince(pod, deadline) })
}

// unchangedSince reports whether the pod's readiness is as it was at a time.
func (ro *rollout) unchangedSince(pod *corev1.Pod, at time.Time) bool {
	ready := podutil.Condition(pod, corev1.PodReady)
	return ready != nil && !ready.LastTransitionTime.IsZero() && !ro.AdjustTime(ready.LastTransitionTime.Time).After(at)
}

// countNew counts some of the new ReplicaSet's active pods.
func (ro *rollout) countNew(include func(*corev1.Pod) bool) counts {
	var pods []*corev1.Pod
	for _, pod := range ro.podsOf.By(ro.newSet) {
		if podutil.Active(pod) && include(pod) {
			pods = append(pods, pod)
		}
	}
	return ro.count(pods, ro.updated.Spec.MinReadySeconds)
}

func neverRestarted(pod *corev1.Pod) bool {
	restarted := func(c corev1.ContainerStatus) bool { return c.RestartCount > 0 }
	return !slices.ContainsFunc(pod.Status.ContainerStatuses, restarted) &&
		!slices.ContainsFunc(pod.Status.InitContainerStatuses, restarted)
}
