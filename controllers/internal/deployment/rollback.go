package deployment

import (
	"cmp"
	"fmt"
	"maps"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/ingress/trial"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
)

// Automatic rollback keeps its state in two annotations of the last good ReplicaSet, which change in
// the same command as the Deployment. So any leader continues, and no client's apply removes them.
//
// A rollback never writes the spec. Helm, kstatus and rollout status compare the status with the live
// spec, and not with what they applied, so with the old template back they would report success.
// Instead the failed template is held: the pods are those of the good revision, and the Deployment
// says ProgressDeadlineExceeded until a client changes the template. A GitOps tool has nothing to correct.
const (
	heldSuffix            = ",held"
	changeCauseAnnotation = "kubernetes.io/change-cause"
	// maxRecoveryTime limits how long a rollback waits after an outage of the servers or of a node.
	maxRecoveryTime = time.Minute
)

// syncWithRollback is sync with automatic rollback. It returns the event of a rollback, or nil.
func (ro *rollout) syncWithRollback() *plan.Event {
	clearMarks(ro.updated.Annotations) // rollout undo copies them from a ReplicaSet
	delete(ro.updated.Annotations, furthestAnnotation)
	delete(ro.updated.Annotations, trial.Annotation)
	defer ro.forgetProgress()
	defer func() {
		if !ro.holding {
			ro.dropCondition(trial.ConditionStalled)
		}
	}()
	replaced := ro.lastReplaced()
	if !ro.rollsBack() {
		ro.markRevisions(nil, replaced)
		ro.consultProxies()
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
	ro.markRevisions(good, replaced)
	if good != nil {
		if heldTemplate(good) == hash {
			ro.hold(good)
			return nil
		}
		delete(good.Annotations, wire.AnnotationFailedTemplate)
	}
	switch proof := ro.consultProxies(); {
	case proof != nil && ro.updated.Spec.Paused:
		ro.warn("RollbackPaused", "The new pods fail requests that the old ones serve; they are rolled back when the Deployment is resumed")
	case proof != nil:
		serving := ro.failTrial(proof)
		ro.markRevisions(serving, replaced)
		return ro.rollBack(serving, hash)
	case !ro.missedDeadline():
	case good == nil || good == ro.newSet:
		ro.warn("RollbackImpossible", "The rollout missed its progress deadline, and there is no earlier good revision to return to")
	case ro.updated.Spec.Paused:
		ro.warn("RollbackPaused", "The rollout missed its progress deadline; it is rolled back when the Deployment is resumed")
	default:
		why := ro.reasonToWait()
		if why == "" {
			return ro.rollBack(good, hash)
		}
		ro.warn("RollbackDelayed", "The rollout missed its progress deadline, but is not rolled back, because "+why)
	}
	ro.sync()
	if ro.newSet != nil && ro.desired() > 0 && ro.complete(&ro.updated.Status) {
		ro.markRevisions(ro.newSet, cmp.Or(replaced, good))
	}
	return nil
}

// heldTemplate returns the hash of the template in whose place a ReplicaSet runs, or "".
func heldTemplate(set plan.Object) string {
	if hash, held := strings.CutSuffix(set.GetAnnotations()[wire.AnnotationFailedTemplate], heldSuffix); held {
		return hash
	}
	return ""
}

func (ro *rollout) warn(reason, message string) {
	ro.plan.Add(ro.WarnBlocked(ro.current, plan.Event{Source: "deployment-controller", Reason: reason, Message: message}))
}

func isLastGood(set *appsv1.ReplicaSet) bool {
	return set.Annotations[wire.AnnotationLastGood] == markTarget
}

func clearMarks(annotations map[string]string) {
	delete(annotations, wire.AnnotationLastGood)
	delete(annotations, wire.AnnotationFailedTemplate)
}

// markRevisions gives these ReplicaSets markTarget and markReplaced, and the others no mark. Each may be nil.
func (ro *rollout) markRevisions(target, replaced *appsv1.ReplicaSet) {
	for _, set := range ro.sets {
		if set == target {
			metav1.SetMetaDataAnnotation(&set.ObjectMeta, wire.AnnotationLastGood, markTarget)
			continue
		}
		clearMarks(set.Annotations) // only the target holds a template
		if set == replaced {
			metav1.SetMetaDataAnnotation(&set.ObjectMeta, wire.AnnotationLastGood, markReplaced)
		}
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

// missedDeadline reports whether the rollout has failed. It goes by the stored condition.
func (ro *rollout) missedDeadline() bool {
	if set := ro.newSet; set != nil && replicas(set) > 0 && ro.available(set) == replicas(set) {
		return false // it has recovered, for example during a pause
	}
	if len(ro.tried) > 0 {
		return false
	}
	c := deploymentCondition(&ro.updated.Status, appsv1.DeploymentProgressing)
	// Kubernetes never times out while the ReplicaSet is refused, but Recreate has no pods then.
	return c != nil && (c.Reason == reasonTimedOut || c.Reason == reasonNoSet && ro.timedOut(c))
}

// reasonToWait says why the missed deadline is no evidence against the template, or is "".
func (ro *rollout) reasonToWait() string {
	if ro.recovering(ro.Now.Sub(ro.TermStart)) {
		return "the servers have just elected a leader"
	}
	// Helm 3 reports success from here on, so going back would make its report false.
	_, unavailable := rolloutLimits(ro.updated)
	if ro.newSet != nil && ro.available(ro.newSet) >= max(ro.desired()-unavailable, 1) {
		return "the new pods have minimum availability; check why the others are not ready"
	}
	return ro.nodeFault()
}

// recovering reports whether pods still get time to start, so long after the end of an outage. It
// asks for a pass when that time is over.
func (ro *rollout) recovering(elapsed time.Duration) bool {
	deadline, _ := progressDeadline(ro.updated)
	left := min(plan.Seconds(deadline), maxRecoveryTime) - elapsed
	if left <= 0 || left > plan.MaxClockSkew {
		return false
	}
	ro.plan.RequeueAfter(left)
	return true
}

// rollBack begins to hold the template with this hash.
func (ro *rollout) rollBack(good *appsv1.ReplicaSet, hash string) *plan.Event {
	failed, workload := "The rollout", "deployment/"+ro.updated.Name
	if ro.newSet != nil {
		failed = fmt.Sprintf("Revision %d (replica set %s)", revisionOf(ro.newSet), ro.newSet.Name)
		workload = "replicaset/" + ro.newSet.Name
	}
	cause := failed + " missed its progress deadline"
	if proof := proofAgainst(ro.newSet); proof != "" {
		cause = "The new pods are worse than the old ones, because " + proof
	}
	good.Annotations[wire.AnnotationFailedTemplate] = hash + heldSuffix
	ro.hold(good)
	return &plan.Event{Source: "deployment-controller", Reason: reasonRolledBack, Warning: true,
		Message: fmt.Sprintf("%s: rolled back to revision %d (replica set %s). For the output of its pods, run: sheepctl postmortem %s -n %s",
			cause, revisionOf(good), good.Name, workload, good.Namespace)}
}

// hold takes a step towards the good revision. The spec, the revision numbers and the failed
// condition stay those of the held template.
func (ro *rollout) hold(good *appsv1.ReplicaSet) {
	cause := "missed its progress deadline"
	if proof := proofAgainst(ro.newSet); proof != "" {
		cause = "failed its visitors"
		ro.setCondition(trial.ConditionStalled, corev1.ConditionTrue, reasonRolledBack, proof)
	} else if deploymentCondition(&ro.updated.Status, trial.ConditionStalled) != nil {
		cause = "failed its visitors" // its ReplicaSet was deleted
	}
	message := fmt.Sprintf("This template %[3]s, so the pods stay at revision %[1]d (replica set %[2]s): correct the template, "+
		"try it again with rollout restart, or drop it with rollout undo --to-revision=%[1]d", revisionOf(good), good.Name, cause)
	ro.holding = true
	ro.notAccepting = 0
	ro.warn("RolloutHeld", message)
	ro.setCondition(appsv1.DeploymentProgressing, corev1.ConditionFalse, reasonTimedOut, message)
	condition := *deploymentCondition(&ro.updated.Status, appsv1.DeploymentProgressing)
	condition.Message = message
	template, bad, annotations := ro.updated.Spec.Template, ro.newSet, maps.Clone(good.Annotations)

	ro.updated.Spec.Template, ro.newSet = *good.Spec.Template.DeepCopy(), good
	delete(ro.updated.Spec.Template.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
	ro.sync()

	ro.updated.Spec.Template, ro.updated.Status.UpdatedReplicas = template, 0
	if bad != nil {
		ro.updated.Status.UpdatedReplicas = ro.counted[bad.UID].active
		delete(ro.removed, bad.UID) // it is not history yet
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
