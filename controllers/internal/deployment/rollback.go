package deployment

import (
	"fmt"
	"maps"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
)

// Automatic rollback keeps its state in two annotations of the last good ReplicaSet, which change in
// the same command as the Deployment. So any leader continues, and no client's apply removes them.
//
// The first time that a template misses its deadline, the good template replaces it in the spec. If
// a client writes it again, it gets another rollout, because the cause may be gone. After a second
// miss it is held: the spec keeps it, so a GitOps tool has nothing to correct, but the pods are
// those of the good revision.
const (
	heldSuffix            = ",held"
	changeCauseAnnotation = "kubernetes.io/change-cause"
)

// syncWithRollback is sync with automatic rollback. It returns the event of a rollback, or nil.
func (ro *rollout) syncWithRollback() (event *plan.Event) {
	clearMarks(ro.updated.Annotations) // rollout undo copies them from a ReplicaSet
	if ro.updated.Annotations[wire.AnnotationAutoRollback] != "true" {
		ro.markGood(nil)
		ro.sync()
		return nil
	}
	hash, err := podcontrol.TemplateHash(&ro.updated.Spec.Template, nil)
	if err != nil {
		ro.plan.AddProblem(plan.ObjectError(ro.current, err))
		return nil
	}
	ro.restartDeadline()
	good := ro.lastGood()
	ro.markGood(good)
	failed, held := "", false
	if good != nil {
		if failed, held = strings.CutSuffix(good.Annotations[wire.AnnotationFailedTemplate], heldSuffix); held && failed != hash {
			good.Annotations[wire.AnnotationFailedTemplate], held = failed, false
		}
	}
	switch {
	case !held && !ro.missedDeadline():
	case good == nil || good == ro.newSet:
		ro.warn("RollbackImpossible", "The rollout missed its progress deadline, and there is no earlier good revision to return to")
	case !held && ro.updated.Spec.Paused:
		ro.warn("RollbackPaused", "The rollout missed its progress deadline; it is rolled back when the Deployment is resumed")
	case failed == hash:
		good.Annotations[wire.AnnotationFailedTemplate] = hash + heldSuffix
		ro.hold(good)
		return nil
	default:
		good.Annotations[wire.AnnotationFailedTemplate] = hash
		event = ro.rollBack(good)
	}
	ro.sync()
	if ro.newSet != nil && ro.desired() > 0 && ro.complete(&ro.updated.Status) {
		ro.markGood(ro.newSet)
	}
	return event
}

func (ro *rollout) warn(reason, message string) {
	ro.plan.Add(ro.WarnBlocked(ro.current, plan.Event{Source: "deployment-controller", Reason: reason, Message: message}))
}

func isLastGood(set *appsv1.ReplicaSet) bool { return set.Annotations[wire.AnnotationLastGood] != "" }

func clearMarks(annotations map[string]string) {
	delete(annotations, wire.AnnotationLastGood)
	delete(annotations, wire.AnnotationFailedTemplate)
}

// markGood makes good the only marked ReplicaSet. It may be nil.
func (ro *rollout) markGood(good *appsv1.ReplicaSet) {
	for _, set := range ro.sets {
		if set != good {
			clearMarks(set.Annotations)
			continue
		}
		if set.Annotations == nil {
			set.Annotations = map[string]string{}
		}
		set.Annotations[wire.AnnotationLastGood] = "true"
	}
}

// lastGood returns the marked ReplicaSet. The annotation may have come with the bad template or
// after it: then the good one is the old ReplicaSet that still serves, if there is one.
func (ro *rollout) lastGood() (good *appsv1.ReplicaSet) {
	before := deploymentCondition(&ro.current.Status, appsv1.DeploymentProgressing)
	finished := before != nil && before.Reason == reasonSetAvailable
	for _, set := range ro.sets {
		switch n := ro.available(set); {
		case set.DeletionTimestamp != nil:
		case isLastGood(set):
			return set
		case set != ro.newSet && n > 0 && (finished || n == replicas(set)) && (good == nil || n > ro.available(good)):
			good = set
		}
	}
	return good
}

// restartDeadline gives a new template the whole deadline. Kubernetes does that only when it creates
// a ReplicaSet, and until then the condition is that of the previous template.
func (ro *rollout) restartDeadline() {
	d := ro.current
	sameTemplate := ro.newSet != nil && ro.newSet.Annotations[revisionAnnotation] == d.Annotations[revisionAnnotation]
	if d.Status.ObservedGeneration < d.Generation && !sameTemplate {
		ro.recordProgress(fmt.Sprintf("Deployment %q is progressing.", d.Name))
	}
}

// missedDeadline reports whether the rollout has failed. It goes by the stored condition, so clients
// that wait for the rollout see the failure before the rollback.
func (ro *rollout) missedDeadline() bool {
	if set := ro.newSet; set != nil && replicas(set) > 0 && ro.available(set) == replicas(set) {
		return false // it has recovered, for example during a pause
	}
	c := deploymentCondition(&ro.updated.Status, appsv1.DeploymentProgressing)
	// Kubernetes never times out while the ReplicaSet is refused, but Recreate has no pods then.
	return c != nil && (c.Reason == reasonTimedOut || c.Reason == reasonNoSet && ro.timedOut(c))
}

// adopt makes a ReplicaSet's template that of the working copy.
func (ro *rollout) adopt(set *appsv1.ReplicaSet) {
	ro.updated.Spec.Template, ro.newSet = *set.Spec.Template.DeepCopy(), set
	delete(ro.updated.Spec.Template.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
}

// rollBack writes the good template into the spec, like rollout undo.
func (ro *rollout) rollBack(good *appsv1.ReplicaSet) *plan.Event {
	failed := "The rollout"
	if ro.newSet != nil {
		failed = fmt.Sprintf("Revision %d (replica set %s)", revisionOf(ro.newSet), ro.newSet.Name)
	}
	ro.adopt(good)
	copyKeys(ro.updated.Annotations, good.Annotations, changeCauseAnnotation)
	plan.BumpGeneration(ro.updated)
	ro.recordProgress("Rolling back to replica set " + strconv.Quote(good.Name))
	return &plan.Event{Source: "deployment-controller", Reason: "RolledBack", Warning: true,
		Message: fmt.Sprintf("%s missed its progress deadline: rolled back to revision %d (replica set %s)", failed, revisionOf(good), good.Name)}
}

// hold takes a step towards the good revision. The spec, the revision numbers and the failed
// condition stay those of the held template.
func (ro *rollout) hold(good *appsv1.ReplicaSet) {
	message := fmt.Sprintf("This template missed its progress deadline again after a rollback, so the pods stay at revision %d (replica set %s): "+
		"correct the template, or try it again with rollout restart", revisionOf(good), good.Name)
	ro.warn("RolloutHeld", message)
	ro.setCondition(appsv1.DeploymentProgressing, corev1.ConditionFalse, reasonTimedOut, message)
	condition := *deploymentCondition(&ro.updated.Status, appsv1.DeploymentProgressing)
	condition.Message = message
	template, bad, annotations := ro.updated.Spec.Template, ro.newSet, maps.Clone(good.Annotations)

	ro.adopt(good)
	ro.sync()

	ro.updated.Spec.Template, ro.updated.Status.UpdatedReplicas = template, 0
	if bad != nil {
		ro.updated.Status.UpdatedReplicas = ro.counted[bad.UID].active
	}
	copyKeys(good.Annotations, annotations, revisionAnnotation, revisionHistoryAnnotation, changeCauseAnnotation)
	copyKeys(ro.updated.Annotations, ro.current.Annotations, revisionAnnotation)
	ro.dropCondition(appsv1.DeploymentProgressing)
	ro.updated.Status.Conditions = append(ro.updated.Status.Conditions, condition)
}

// copyKeys makes these keys in to as they are in from, absent ones too.
func copyKeys(to, from map[string]string, keys ...string) {
	for _, key := range keys {
		if value, ok := from[key]; ok {
			to[key] = value
		} else {
			delete(to, key)
		}
	}
}
