package deployment

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// Reasons of conditions, as clients know them.
const (
	reasonNewSet       = "NewReplicaSetCreated"
	reasonNoSet        = "ReplicaSetCreateError"
	reasonFoundSet     = "FoundNewReplicaSet"
	reasonSetUpdated   = "ReplicaSetUpdated"
	reasonSetAvailable = "NewReplicaSetAvailable"
	reasonTimedOut     = "ProgressDeadlineExceeded"
	reasonRolledBack   = "RolledBack"
	reasonPaused       = "DeploymentPaused"
	reasonResumed      = "DeploymentResumed"
	reasonMinimum      = "MinimumReplicasAvailable"
	reasonNoMinimum    = "MinimumReplicasUnavailable"
)

// syncStatus writes the counts and the Available condition. With progress it also
// writes how far the rollout has come.
func (ro *rollout) syncStatus(progress bool) {
	status, all := &ro.updated.Status, ro.all()
	count := func(of func(counts) int32) int32 {
		return total(all, func(set *appsv1.ReplicaSet) int32 { return of(ro.counted[set.UID]) })
	}
	status.ObservedGeneration = ro.updated.Generation
	status.Replicas = count(func(c counts) int32 { return c.active })
	status.ReadyReplicas = count(func(c counts) int32 { return c.ready })
	status.AvailableReplicas = count(func(c counts) int32 { return c.available })
	status.UnavailableReplicas = max(0, total(all, replicas)-status.AvailableReplicas)
	status.TerminatingReplicas = new(total(all, ro.terminating))
	status.UpdatedReplicas = 0
	if ro.newSet != nil {
		status.UpdatedReplicas = ro.counted[ro.newSet.UID].active
	}
	_, unavailable := rolloutLimits(ro.updated)
	if status.AvailableReplicas >= ro.desired()-unavailable {
		ro.setCondition(appsv1.DeploymentAvailable, corev1.ConditionTrue, reasonMinimum,
			"Deployment has minimum availability.")
	} else {
		ro.setCondition(appsv1.DeploymentAvailable, corev1.ConditionFalse, reasonNoMinimum,
			"Deployment does not have minimum availability.")
	}
	ro.syncFailure()
	if _, ok := progressDeadline(ro.updated); !ok {
		ro.dropCondition(appsv1.DeploymentProgressing)
	} else if progress {
		ro.syncProgress()
	}
}

// syncFailure copies the ReplicaFailure condition of the new ReplicaSet, or else of an old one.
// Users look at the Deployment.
func (ro *rollout) syncFailure() {
	var failure *appsv1.ReplicaSetCondition
	for _, set := range ro.all() {
		i := slices.IndexFunc(set.Status.Conditions, func(c appsv1.ReplicaSetCondition) bool {
			return c.Type == appsv1.ReplicaSetReplicaFailure
		})
		if i >= 0 && (failure == nil || set == ro.newSet) {
			failure = &set.Status.Conditions[i]
		}
	}
	if failure == nil {
		ro.dropCondition(appsv1.DeploymentReplicaFailure)
		return
	}
	ro.setCondition(appsv1.DeploymentReplicaFailure, failure.Status, failure.Reason, failure.Message)
}

// complete reports whether a status says that the rollout is over.
func (ro *rollout) complete(status *appsv1.DeploymentStatus) bool {
	return status.UpdatedReplicas == ro.desired() && status.Replicas == ro.desired() &&
		status.AvailableReplicas == ro.desired() && status.ObservedGeneration >= ro.updated.Generation
}

// syncProgress sets the Progressing condition. If a deadline runs, it asks for a pass
// when that ends.
func (ro *rollout) syncProgress() {
	status := &ro.updated.Status
	current := deploymentCondition(status, appsv1.DeploymentProgressing)
	if status.Replicas == status.UpdatedReplicas && current != nil && current.Reason == reasonSetAvailable {
		return // a finished rollout stays finished when pods come and go
	}
	name := fmt.Sprintf("Deployment %q", ro.updated.Name)
	if ro.newSet != nil {
		name = fmt.Sprintf("ReplicaSet %q", ro.newSet.Name)
	}
	switch {
	case ro.complete(status):
		ro.setCondition(appsv1.DeploymentProgressing, corev1.ConditionTrue, reasonSetAvailable,
			name+" has successfully progressed.")
	case ro.advance(), ro.waitNeedsMoreTime(current):
		ro.recordProgress(name + " is progressing.")
	case ro.timedOut(current):
		ro.setCondition(appsv1.DeploymentProgressing, corev1.ConditionFalse, reasonTimedOut,
			name+" has timed out progressing.")
	}
}

// recordProgress renews the condition. The deadline starts again from now.
func (ro *rollout) recordProgress(message string) {
	status := &ro.updated.Status
	since := ro.Timestamp()
	if current := deploymentCondition(status, appsv1.DeploymentProgressing); current != nil {
		if current.Status == corev1.ConditionTrue {
			since = current.LastTransitionTime
		}
		ro.dropCondition(appsv1.DeploymentProgressing)
	}
	ro.setCondition(appsv1.DeploymentProgressing, corev1.ConditionTrue, reasonSetUpdated, message)
	deploymentCondition(status, appsv1.DeploymentProgressing).LastTransitionTime = since
}

// timedOut reports whether the deadline has passed without progress.
func (ro *rollout) timedOut(current *appsv1.DeploymentCondition) bool {
	limit, _ := progressDeadline(ro.updated)
	switch {
	case current == nil || current.Reason == reasonSetAvailable:
		return false
	case current.Reason == reasonTimedOut:
		return true
	}
	deadline := ro.AdjustTime(current.LastUpdateTime.Time).Add(plan.Seconds(limit))
	left := deadline.Sub(ro.Now)
	if left >= 0 {
		ro.plan.RequeueAfter(left + 1e9)
	}
	return left < 0 && !ro.awaitsMinReady(deadline) && !ro.awaitsTrial(deadline)
}

func deploymentCondition(status *appsv1.DeploymentStatus, kind appsv1.DeploymentConditionType) *appsv1.DeploymentCondition {
	for i := range status.Conditions {
		if status.Conditions[i].Type == kind {
			return &status.Conditions[i]
		}
	}
	return nil
}

func (ro *rollout) dropCondition(kind appsv1.DeploymentConditionType) {
	status := &ro.updated.Status
	status.Conditions = slices.DeleteFunc(status.Conditions, func(c appsv1.DeploymentCondition) bool { return c.Type == kind })
}

// setCondition sets a condition. If status and reason are the same as before, the
// condition is not changed.
func (ro *rollout) setCondition(kind appsv1.DeploymentConditionType, status corev1.ConditionStatus, reason, message string) {
	wanted := appsv1.DeploymentCondition{Type: kind, Status: status, Reason: reason, Message: message,
		LastUpdateTime: ro.Timestamp(), LastTransitionTime: ro.Timestamp()}
	current := deploymentCondition(&ro.updated.Status, kind)
	if current == nil {
		ro.updated.Status.Conditions = append(ro.updated.Status.Conditions, wanted)
		return
	}
	if current.Status == status {
		if current.Reason == reason {
			return
		}
		wanted.LastTransitionTime = current.LastTransitionTime
	}
	*current = wanted
}
