package statefulset

import (
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
)

// The reasons of the condition Progressing, which only the strategy Recreate has.
const (
	reasonRecreating = "RecreateInProgress"
	reasonRecreated  = "RecreateCompleted"
)

// recreates reports whether the pods of two templates must never run at the same time.
func (s *statefulSet) recreates() bool {
	return s.set.Spec.UpdateStrategy.Type == appsv1.RecreateStatefulSetStrategyType
}

// outdated returns the ordinals whose pods are of an earlier template, highest first. A terminating pod counts: it may
// still run.
func (s *statefulSet) outdated() (ordinals []int) {
	for _, n := range slices.Backward(slices.Sorted(maps.Keys(s.pods))) {
		if s.pods[n].Labels[podcontrol.RevisionLabel] != s.update.Name {
			ordinals = append(ordinals, n)
		}
	}
	return ordinals
}

// deleteOutdated deletes all pods of earlier templates at once, ready or not. It reports whether any of them still exists.
func (s *statefulSet) deleteOutdated() bool {
	outdated := s.outdated()
	if len(outdated) == 0 {
		return false
	}
	s.scaleDown(false) // it applies the retention policy to the claims of the ordinals that are not wanted
	var pods []*corev1.Pod
	for _, n := range outdated {
		if wanted := n >= s.first && n < s.last; wanted && s.pods[n].DeletionTimestamp == nil {
			pods = append(pods, s.pods[n])
		}
	}
	for batch := range slices.Chunk(pods, podcontrol.Batch) {
		s.delete(nil, batch...)
	}
	return true
}

// conditions returns the set's conditions, with the progress of Recreate. complete says that all pods are updated and ready.
func (s *statefulSet) conditions(complete bool) []appsv1.StatefulSetCondition {
	all := slices.Clone(s.set.Status.Conditions)
	at := slices.IndexFunc(all, func(c appsv1.StatefulSetCondition) bool { return c.Type == appsv1.StatefulSetProgressing })
	if !s.recreates() {
		return slices.DeleteFunc(all, func(c appsv1.StatefulSetCondition) bool {
			return c.Reason == reasonRecreating || c.Reason == reasonRecreated
		})
	}
	begun := at >= 0 && all[at].Status == corev1.ConditionTrue
	next := appsv1.StatefulSetCondition{
		Type: appsv1.StatefulSetProgressing, Status: corev1.ConditionTrue, Reason: reasonRecreating, LastTransitionTime: s.Timestamp(),
	}
	switch {
	case len(s.outdated()) > 0:
		next.Message = "Deleting old revision pods"
	case !begun && s.current == s.update:
		return all
	case complete:
		next.Status, next.Reason, next.Message = corev1.ConditionFalse, reasonRecreated, "All pods recreated successfully"
	default:
		next.Message = "Waiting for new-revision pods to be created"
	}
	if at < 0 {
		return append(all, next)
	}
	if all[at].Status == next.Status {
		next.LastTransitionTime = all[at].LastTransitionTime
	}
	all[at] = next
	return all
}
