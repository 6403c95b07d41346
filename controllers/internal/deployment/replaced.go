package deployment

import (
	"slices"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// The values of wire.AnnotationLastGood.
const (
	// markTarget is on the revision to which an automatic rollback returns.
	markTarget = "true"
	// markReplaced is on the last revision that worked when a rollout began to replace it. It only lets findings
	// name the revision for rollout undo. A revision that deserves both marks has markTarget.
	markReplaced = "replaced"
)

// stableRun is how long a container must run, before or after its last restart, to count as working.
const stableRun = 10 * time.Minute

// trialTime is the age up to which an undo counts as a verdict on the revision that it leaves.
const trialTime = time.Hour

// lastReplaced returns the ReplicaSet that deserves markReplaced, or nil. A complete rollout would be
// weaker evidence, because a pod without a readiness probe is ready until it crashes.
func (ro *rollout) lastReplaced() (last *appsv1.ReplicaSet) {
	undoing := ro.newSet != nil && ro.newSet.Annotations[wire.AnnotationLastGood] == markReplaced
	for _, set := range ro.sets {
		marked := set.Annotations[wire.AnnotationLastGood] == markReplaced
		// A new revision that is undone was not good, even if its pods are ready.
		rejected := undoing && ro.Elapsed(set.CreationTimestamp.Time) < trialTime
		deserves := marked || (set != ro.newSet && !rejected && ro.works(set))
		if deserves && (last == nil || revisionOf(set) > revisionOf(last)) {
			last = set
		}
	}
	return last
}

// works reports whether most of the Deployment's pods are in this ReplicaSet, ready and stable.
func (ro *rollout) works(set *appsv1.ReplicaSet) bool {
	if replicas(set) == 0 || isUntried(set) {
		return false
	}
	size := int(ro.desired())
	if before, err := strconv.Atoi(set.Annotations[desiredAnnotation]); err == nil {
		size = min(size, before) // the new template may have come with more replicas
	}
	stable := 0
	for _, pod := range ro.podsOf.By(set) {
		if podutil.Active(pod) && podutil.Ready(pod) && !slices.ContainsFunc(pod.Status.ContainerStatuses, ro.justCrashed) {
			stable++
		}
	}
	return 2*stable > size
}

func (ro *rollout) justCrashed(c corev1.ContainerStatus) bool {
	last := c.LastTerminationState.Terminated
	if last == nil || last.Reason == "ContainerStatusUnknown" { // a power cut is not the release's fault
		return false
	}
	lived := last.FinishedAt.Sub(last.StartedAt.Time)
	survived := ro.Elapsed(last.FinishedAt.Time)
	leaks := last.Reason == "OOMKilled" && lived < 24*time.Hour && survived < 3*lived
	return leaks || max(lived, survived) < stableRun
}
