package deployment

import (
	"math"
	"sort"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
)

// scaling reports whether the Deployment's size has changed since its ReplicaSets got
// their sizes.
func (ro *rollout) scaling() bool {
	for _, set := range ro.all() {
		desired, ok := sizeAnnotation(set, desiredAnnotation)
		if replicas(set) > 0 && ok && desired != ro.desired() {
			return true
		}
	}
	return false
}

// scale gives the ReplicaSets the Deployment's new size, without a step of the rollout.
// If only one has pods, it gets the whole size. During a rollout each gets a part in
// proportion to its size.
func (ro *rollout) scale() {
	if ro.scaleAroundTrial() {
		return
	}
	if set := ro.activeOrLatest(); set != nil {
		if desired, ok := sizeAnnotation(set, desiredAnnotation); !ok || desired != ro.desired() || replicas(set) != ro.desired() {
			ro.setReplicas(set, ro.desired())
		}
		return
	}
	if ro.saturated() && ro.notAccepting == 0 {
		for _, set := range ro.old() {
			if replicas(set) > 0 {
				ro.setReplicas(set, 0)
			}
		}
		return
	}
	if ro.updated.Spec.Strategy.Type != appsv1.RecreateDeploymentStrategyType {
		ro.scaleProportionally()
	}
}

// activeOrLatest returns the only ReplicaSet with replicas, or, if none has
// any, the new or else the latest one; nil if several have.
func (ro *rollout) activeOrLatest() *appsv1.ReplicaSet {
	var sized []*appsv1.ReplicaSet
	for _, set := range ro.all() {
		if replicas(set) > 0 {
			sized = append(sized, set)
		}
	}
	switch {
	case len(sized) == 1:
		return sized[0]
	case len(sized) > 1:
		return nil
	case ro.newSet != nil:
		return ro.newSet
	}
	if old := ro.old(); len(old) > 0 {
		return old[len(old)-1]
	}
	return nil
}

// saturated reports whether the new ReplicaSet has all pods that the Deployment wants.
func (ro *rollout) saturated() bool {
	if ro.newSet == nil {
		return false
	}
	desired, ok := sizeAnnotation(ro.newSet, desiredAnnotation)
	return ok && desired == ro.desired() && replicas(ro.newSet) == ro.desired() &&
		ro.counted[ro.newSet.UID].available == ro.desired()
}

// scaleProportionally spreads the pods to add or to remove over the ReplicaSets, in proportion
// to their sizes. What is left after rounding goes to the largest.
func (ro *rollout) scaleProportionally() {
	var sized []*appsv1.ReplicaSet
	for _, set := range ro.all() {
		if replicas(set) > 0 {
			sized = append(sized, set)
		}
	}
	surge, _ := rolloutLimits(ro.updated)
	allowed := int32(0)
	if ro.desired() > 0 {
		allowed = ro.desired() + surge
	}
	delta := allowed - total(ro.all(), replicas)
	if delta > 0 {
		delta = max(0, allowed-total(ro.all(), ro.present)) // pods that are still to be deleted count against the surge
	}
	// Of equal sizes, the newer one grows first, and the older one shrinks first.
	sort.SliceStable(sized, func(i, j int) bool {
		if a, b := replicas(sized[i]), replicas(sized[j]); a != b {
			return a > b
		}
		if delta > 0 {
			return older(sized[j], sized[i])
		}
		return older(sized[i], sized[j])
	})
	sizes, given := make([]int32, len(sized)), int32(0)
	for i, set := range sized {
		share := int32(0)
		if delta != 0 {
			share = ro.share(set, delta, given)
		}
		given += share
		sizes[i] = replicas(set) + share
	}
	if len(sizes) > 0 && delta != 0 {
		sizes[0] += delta - given
	}
	for i, set := range sized {
		ro.setReplicas(set, sizes[i])
	}
}

// share returns how many pods a ReplicaSet gains or loses. delta is the total for all of them, and
// given of it is assigned already.
func (ro *rollout) share(set *appsv1.ReplicaSet, delta, given int32) int32 {
	left := delta - given
	if replicas(set) == 0 || left == 0 {
		return 0
	}
	part := ro.fraction(set)
	if delta > 0 {
		return min(part, left)
	}
	return max(part, left)
}

// fraction is how many pods a ReplicaSet gains or loses when it changes in proportion
// to its Deployment.
func (ro *rollout) fraction(set *appsv1.ReplicaSet) int32 {
	if ro.desired() == 0 {
		return -replicas(set)
	}
	before, ok := sizeAnnotation(set, maxReplicasAnnotation)
	if !ok || before == 0 {
		if before = ro.current.Status.Replicas; before == 0 {
			return 0
		}
	}
	surge, _ := rolloutLimits(ro.updated)
	size := float64(replicas(set)) * float64(ro.desired()+surge) / float64(before)
	return int32(math.Round(size)) - replicas(set)
}

// sizeAnnotation reads a number; ok is false if there is none.
func sizeAnnotation(set *appsv1.ReplicaSet, name string) (n int32, ok bool) {
	parsed, err := strconv.ParseInt(set.Annotations[name], 10, 32)
	return int32(parsed), err == nil
}
