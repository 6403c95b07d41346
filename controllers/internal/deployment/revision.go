package deployment

import (
	"maps"
	"slices"
	"sort"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/ingress/trial"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// Annotations that kubectl and other clients read.
const (
	revisionAnnotation        = "deployment.kubernetes.io/revision"
	revisionHistoryAnnotation = "deployment.kubernetes.io/revision-history"
	desiredAnnotation         = "deployment.kubernetes.io/desired-replicas"
	maxReplicasAnnotation     = "deployment.kubernetes.io/max-replicas"
)

// ownAnnotations are not copied from a Deployment to its ReplicaSets.
var ownAnnotations = map[string]bool{
	corev1.LastAppliedConfigAnnotation: true,
	revisionAnnotation:                 true,
	revisionHistoryAnnotation:          true,
	desiredAnnotation:                  true,
	maxReplicasAnnotation:              true,
	appsv1.DeprecatedRollbackTo:        true,
	resource.AnnotationDataNodes:       true,
	trial.Annotation:                   true,
}

// findNewSet returns the oldest ReplicaSet with the Deployment's template, and one that is being deleted only if
// there is no other. Its successor then waits for its name, so that it adopts the pods that were orphaned.
func (ro *rollout) findNewSet() (deleted *appsv1.ReplicaSet) {
	for _, set := range ro.sets {
		if !podcontrol.SameTemplate(&set.Spec.Template, &ro.updated.Spec.Template) {
			continue
		}
		if set.DeletionTimestamp == nil {
			return set
		}
		deleted = set
	}
	return deleted
}

// ensureNewSet brings the new ReplicaSet's metadata up to date, or plans its
// creation if create is set.
func (ro *rollout) ensureNewSet(create bool) {
	revision := int64(1)
	for _, set := range ro.old() {
		revision = max(revision, revisionOf(set)+1)
	}
	if ro.newSet == nil {
		if create {
			ro.createNewSet(revision)
		}
		return
	}
	set := ro.newSet
	set.Spec.MinReadySeconds = ro.updated.Spec.MinReadySeconds
	ro.copyAnnotations(set)
	if old := revisionOf(set); old < revision {
		if set.Annotations[revisionAnnotation] != "" {
			history := set.Annotations[revisionAnnotation]
			if earlier := set.Annotations[revisionHistoryAnnotation]; earlier != "" {
				history = trimHistory(earlier + "," + history)
			}
			set.Annotations[revisionHistoryAnnotation] = history
		}
		failedBefore := isUntried(set)
		set.Annotations[revisionAnnotation] = strconv.FormatInt(revision, 10)
		if !ro.holding {
			delete(set.Annotations, trial.Annotation)
			if failedBefore { // any other return to a revision is an undo
				ro.beginTrial(set)
			}
		}
	}
	ro.setRevision(set.Annotations[revisionAnnotation])
	if _, ok := progressDeadline(ro.updated); ok && deploymentCondition(&ro.updated.Status, appsv1.DeploymentProgressing) == nil {
		ro.setCondition(appsv1.DeploymentProgressing, corev1.ConditionTrue, reasonFoundSet,
			"Found new replica set "+strconv.Quote(set.Name))
	}
}

// createNewSet plans the ReplicaSet for the Deployment's template. Its name is
// a hash of the template, so it cannot be created twice.
func (ro *rollout) createNewSet(revision int64) {
	hash, err := podcontrol.TemplateHash(&ro.updated.Spec.Template, ro.updated.Status.CollisionCount)
	if err != nil {
		ro.plan.AddProblem(plan.ObjectError(ro.current, err))
		return
	}
	name := ro.updated.Name + "-" + hash
	if !ro.NamespaceActive(ro.updated.Namespace) {
		return
	}
	if ro.View.Get(fsm.Key{Resource: res.ReplicaSets, Namespace: ro.updated.Namespace, Name: name}) != nil {
		// The ReplicaSet with this name has another template, or another owner.
		collisions := ptr.Deref(ro.updated.Status.CollisionCount, 0) + 1
		ro.updated.Status.CollisionCount = &collisions
		return
	}
	set := &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: ro.updated.Namespace, Name: name},
		Spec: appsv1.ReplicaSetSpec{
			MinReadySeconds: ro.updated.Spec.MinReadySeconds,
			Selector:        ro.updated.Spec.Selector.DeepCopy(),
			Template:        *ro.updated.Spec.Template.DeepCopy(),
		},
	}
	set.Spec.Template.Labels = podcontrol.WithLabel(set.Spec.Template.Labels, appsv1.DefaultDeploymentUniqueLabelKey, hash)
	set.Spec.Selector.MatchLabels = podcontrol.WithLabel(set.Spec.Selector.MatchLabels, appsv1.DefaultDeploymentUniqueLabelKey, hash)
	set.Labels = maps.Clone(set.Spec.Template.Labels)
	if selector, err := podcontrol.Selector(ro.updated.Spec.Selector); err != nil || !selector.Matches(labels.Set(set.Labels)) {
		// It would be released at once, and there would be one more in each pass.
		ro.setCondition(appsv1.DeploymentProgressing, corev1.ConditionFalse, reasonNoSet,
			"the selector does not match the labels that the ReplicaSets get")
		return
	}
	if ro.denial = ro.Denied(set); ro.denial != nil {
		ro.setCondition(appsv1.DeploymentProgressing, corev1.ConditionFalse, reasonNoSet,
			"Failed to create new replica set "+strconv.Quote(name)+": "+ro.denial.Error())
		return
	}
	plan.SetController(set, ro.updated)
	size := ro.desired()
	if ro.updated.Spec.Strategy.Type != appsv1.RecreateDeploymentStrategyType {
		size = ro.newSize()
	}
	set.Annotations = map[string]string{}
	ro.copyAnnotations(set)
	set.Annotations[revisionAnnotation] = strconv.FormatInt(revision, 10)
	if ro.beginTrial(set) {
		size = min(size, 1)
	}
	ro.setReplicas(set, size)
	ro.PrepareForCreate(set)
	ro.created, ro.newSet = set, set
	ro.setRevision(set.Annotations[revisionAnnotation])
	if _, ok := progressDeadline(ro.updated); ok {
		ro.setCondition(appsv1.DeploymentProgressing, corev1.ConditionTrue, reasonNewSet,
			"Created new replica set "+strconv.Quote(set.Name))
	}
}

// copyAnnotations copies the Deployment's annotations to a ReplicaSet, without those
// that each of them has for itself.
func (ro *rollout) copyAnnotations(set *appsv1.ReplicaSet) {
	if set.Annotations == nil {
		set.Annotations = map[string]string{}
	}
	for key, text := range ro.updated.Annotations {
		if !ownAnnotations[key] {
			set.Annotations[key] = text
		}
	}
}

// annotateSize notes on a ReplicaSet how large the Deployment is now, for a later
// scaling in proportion.
func (ro *rollout) annotateSize(set *appsv1.ReplicaSet) {
	if set.Annotations == nil {
		set.Annotations = map[string]string{}
	}
	surge, _ := rolloutLimits(ro.updated)
	set.Annotations[desiredAnnotation] = strconv.Itoa(int(ro.desired()))
	set.Annotations[maxReplicasAnnotation] = strconv.Itoa(int(ro.desired() + surge))
}

func (ro *rollout) setRevision(revision string) {
	if ro.updated.Annotations == nil {
		ro.updated.Annotations = map[string]string{}
	}
	ro.updated.Annotations[revisionAnnotation] = revision
}

// revisionOf reads a ReplicaSet's revision; one that cannot be read is 0.
func revisionOf(set *appsv1.ReplicaSet) int64 {
	revision, err := strconv.ParseInt(set.Annotations[revisionAnnotation], 10, 64)
	if err != nil {
		return 0
	}
	return revision
}

// trimHistory keeps the list of former revisions short.
func trimHistory(history string) string {
	const most = 2000
	parts := strings.Split(history, ",")
	for len(strings.Join(parts, ",")) > most {
		parts = parts[1:]
	}
	return strings.Join(parts, ",")
}

// pruneHistory removes old ReplicaSets without running pods beyond revisionHistoryLimit, the
// lowest revisions first. The one that an automatic rollback needs stays, and does not count.
func (ro *rollout) pruneHistory() {
	old := slices.DeleteFunc(ro.old(), func(set *appsv1.ReplicaSet) bool { return set.DeletionTimestamp != nil || isLastGood(set) })
	excess := len(old) - int(ptr.Deref(ro.updated.Spec.RevisionHistoryLimit, 10))
	sort.SliceStable(old, func(i, j int) bool { return revisionOf(old[i]) < revisionOf(old[j]) })
	for _, set := range old[:max(0, min(excess, len(old)))] {
		if replicas(set) == 0 && set.Status.Replicas == 0 && !ro.podsRun(set) {
			ro.removed[set.UID] = true
		}
	}
}
