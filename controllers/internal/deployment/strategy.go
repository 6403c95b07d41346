package deployment

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// setReplicas changes the size of a ReplicaSet, and the annotations that scaling in
// proportion reads later.
func (ro *rollout) setReplicas(set *appsv1.ReplicaSet, n int32) {
	n = max(n, 0)
	set.Spec.Replicas = &n
	ro.annotateSize(set)
}

// rollingUpdate takes a step of a rolling update. It makes the new ReplicaSet larger, as far as
// the surge allows. If that is not possible it makes the old ones smaller, as long as
// enough pods stay available.
func (ro *rollout) rollingUpdate() {
	fresh := ro.newSet == nil
	ro.ensureNewSet(true)
	if fresh || ro.newSet == nil {
		return
	}
	ro.stopUntried()
	if size := ro.newSize(); size != replicas(ro.newSet) {
		ro.setReplicas(ro.newSet, size)
		return
	}
	if !ro.endOldFirst() {
		ro.scaleDownOld()
	}
}

// newSize is how large the new ReplicaSet may be now. Pods that an old ReplicaSet still
// has to delete count, too, so that there are never more pods than the surge allows.
func (ro *rollout) newSize() int32 {
	size := int32(0)
	if ro.newSet != nil {
		size = replicas(ro.newSet)
	}
	most := ro.desired()
	if ro.onTrial() {
		most = min(most, 1)
	}
	if size >= most {
		return most
	}
	surge, _ := rolloutLimits(ro.updated)
	allowed := ro.desired() + surge - total(ro.all(), ro.present)
	return size + min(max(allowed, 0), most-size)
}

// scaleDownOld makes the old ReplicaSets smaller. Pods that are not available go first;
// then as many available ones as the rollout can spare.
func (ro *rollout) scaleDownOld() {
	old := ro.old()
	if total(old, replicas) == 0 {
		return
	}
	_, unavailable := rolloutLimits(ro.updated)
	if ro.onTrial() && !ro.lacksCapacity() {
		unavailable = 0
	}
	least := ro.desired() - unavailable
	waiting := replicas(ro.newSet) - ro.available(ro.newSet) + ro.notAccepting
	maxScaleDown := total(ro.all(), replicas) - least - waiting
	if maxScaleDown <= 0 {
		return
	}
	for _, set := range old {
		if broken := replicas(set) - ro.available(set); broken > 0 && maxScaleDown > 0 {
			drop := min(broken, maxScaleDown)
			maxScaleDown -= drop
			ro.setReplicas(set, replicas(set)-drop)
		}
	}
	spare := total(ro.all(), ro.available) - ro.notAccepting - least
	for _, set := range old {
		if spare <= 0 {
			return
		}
		if drop := min(replicas(set), spare); drop > 0 {
			spare -= drop
			ro.setReplicas(set, replicas(set)-drop)
		}
	}
}

// recreate takes a step of the Recreate strategy: it deletes all old pods. The new
// ReplicaSet starts when the last of them is gone.
func (ro *rollout) recreate() {
	ro.ensureNewSet(false)
	stopping := false
	for _, set := range ro.old() {
		if replicas(set) > 0 {
			ro.setReplicas(set, 0)
			stopping = true
		}
	}
	if stopping || slices.ContainsFunc(ro.old(), ro.podsRun) {
		return
	}
	ro.ensureNewSet(true)
	if ro.newSet != nil && replicas(ro.newSet) != ro.desired() {
		ro.setReplicas(ro.newSet, ro.desired())
	}
}

// podsRun reports whether a pod of a ReplicaSet may still run, terminating ones included.
func (ro *rollout) podsRun(set *appsv1.ReplicaSet) bool {
	return slices.ContainsFunc(ro.podsOf.By(set), func(pod *corev1.Pod) bool { return !podutil.Finished(pod) })
}

// progressDeadline returns spec.progressDeadlineSeconds, and whether there is a
// deadline at all.
func progressDeadline(d *appsv1.Deployment) (int32, bool) {
	const never = 1<<31 - 1
	seconds := ptr.Deref(d.Spec.ProgressDeadlineSeconds, 600)
	return seconds, seconds != never
}

// markPaused notes in the progress condition whether the Deployment is paused, because
// the deadline must not run during a pause.
func (ro *rollout) markPaused() {
	if _, ok := progressDeadline(ro.updated); !ok {
		return
	}
	current := deploymentCondition(&ro.updated.Status, appsv1.DeploymentProgressing)
	if current != nil && current.Reason == reasonTimedOut {
		return
	}
	marked := current != nil && current.Reason == reasonPaused
	switch {
	case ro.updated.Spec.Paused && !marked:
		ro.setCondition(appsv1.DeploymentProgressing, corev1.ConditionUnknown, reasonPaused, "Deployment is paused")
	case !ro.updated.Spec.Paused && marked:
		ro.setCondition(appsv1.DeploymentProgressing, corev1.ConditionUnknown, reasonResumed, "Deployment is resumed")
	}
}
