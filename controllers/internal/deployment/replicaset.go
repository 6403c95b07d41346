package deployment

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// replicator is a ReplicaSet or a ReplicationController: both keep a number of pods.
type replicator struct {
	owner          plan.Object // as it is in the view
	source         string      // of its events
	selector       *metav1.LabelSelector
	parsedSelector labels.Selector // the same, parsed
	template       *corev1.PodTemplateSpec
	replicas       int
	minReady       int32
	// untried says that its pods count as neither ready nor available, because they have not passed their trial.
	untried bool
	status  *appsv1.ReplicaSetStatus
	// withStatus returns a copy of the owner with another status.
	withStatus func(*appsv1.ReplicaSetStatus) plan.Object
}

// scaled reports whether the spec has a change that the status does not reflect yet.
func (set *replicator) scaled() bool {
	return set.status.ObservedGeneration != set.owner.GetGeneration()
}

func (r *pass) replicaSet(set *appsv1.ReplicaSet) []*plan.Change {
	return r.replicate(&replicator{
		owner: set, source: "replicaset-controller", selector: set.Spec.Selector, template: &set.Spec.Template,
		replicas: int(ptr.Deref(set.Spec.Replicas, 1)), minReady: set.Spec.MinReadySeconds, status: &set.Status,
		untried: isUntried(set) && r.ControllerIn(res.Deployments, set) != nil,
		withStatus: func(status *appsv1.ReplicaSetStatus) plan.Object {
			updated := set.DeepCopy()
			updated.Status = *status
			return updated
		},
	})
}

// replicate plans the pods and the status of a replicator.
func (r *pass) replicate(set *replicator) []*plan.Change {
	selector, err := podcontrol.Selector(set.selector)
	if err != nil {
		r.plan.AddProblem(plan.ObjectError(set.owner, err))
		return []*plan.Change{podcontrol.FailedCreate(r.World, set.owner, set.source, err)}
	}
	set.parsedSelector = selector
	namespace := set.owner.GetNamespace()
	if set.owner.GetDeletionTimestamp() != nil {
		return []*plan.Change{r.setStatus(set, claimed(r.podsOf.By(set.owner), selector), nil)}
	}
	if claims := podcontrol.ClaimPods(set.owner, selector, r.podsOf.By(set.owner), r.podsOf.Orphans(set.owner, selector)); len(claims) > 0 {
		return claims // the next pass counts the pods that are owned then
	}
	if recorded := r.recordOwnDataNode(set); recorded != nil {
		return []*plan.Change{recorded} // before the pod gets a successor
	}
	pods, lost := r.splitLost(set.replicas, claimed(r.podsOf.By(set.owner), selector))
	r.explainWaiting(set, pods)
	moving, ended := r.stepMoves(set, pods)
	if ended != nil {
		return []*plan.Change{ended}
	}
	wanted := set.replicas
	if moving != nil {
		wanted++
	}
	missing := min(wanted-len(pods), podcontrol.CreateLimit(set.template, slices.Values(pods)))
	if missing > 0 {
		stopping := r.stoppingFenced(set)
		r.explainStopping(set, stopping)
		missing = max(min(missing, wanted-len(pods)-len(stopping)), 0)
	}
	delay := r.failureBackoff(set)
	switch {
	case missing > 0 && delay > 0:
		r.plan.RequeueAfter(delay)
	case missing > 0 && r.NamespaceActive(namespace):
		_, err := podcontrol.NewPod(r.World, set.owner, set.parsedSelector, set.template.DeepCopy(), set.owner.GetName())
		if err != nil && len(pods) >= set.replicas {
			return []*plan.Change{r.failMove(set, pods, moving, "the new pod cannot be created: "+err.Error())}
		}
		if err != nil { // the others would fail as well
			return []*plan.Change{podcontrol.FailedCreate(r.World, set.owner, set.source, err), r.setStatus(set, pods, err)}
		}
		if len(set.status.Conditions) > 0 { // ReplicaFailure: they will probably be denied again
			missing = min(missing, podcontrol.Batch)
		}
		return r.explainReplacements(set, lost, r.createPods(set, missing))
	case missing < 0:
		if surplus := r.surplus(set, pods, -missing); len(surplus) > 0 {
			return r.deletePods(set, surplus[:min(len(surplus), podcontrol.Burst)])
		}
	}
	return []*plan.Change{r.setStatus(set, pods, nil)}
}

// failureWindow is how long a failed pod counts, from its creation.
const failureWindow = 10 * time.Minute

// failureBackoff returns how long the ReplicaSet must wait before it creates pods, because all of
// its pods have failed several times. The first replacement is immediate; then the delay doubles,
// counted from the newest pod's creation. A node may fail pods as soon as they start, by mistake or
// on purpose, and each new pod costs the cluster several writes.
func (r *pass) failureBackoff(set *replicator) time.Duration {
	failed, newest := 0, time.Time{}
	for _, pod := range r.podsOf.By(set.owner) {
		created := r.AdjustTime(pod.CreationTimestamp.Time)
		if created.After(newest) {
			newest = created
		}
		// A pod succeeds by itself if its containers have their own restartPolicy. It needs a replacement too.
		completed := pod.Status.Phase == corev1.PodSucceeded && pod.DeletionTimestamp == nil
		ended := completed || pod.Status.Phase == corev1.PodFailed
		if ended && r.Now.Sub(created) < failureWindow {
			failed++
		}
	}
	rounds := failed / max(set.replicas, 1)
	if rounds < 2 {
		return 0
	}
	return newest.Add(podcontrol.ReplaceBackoff.Delay(rounds - 2)).Sub(r.Now)
}

// createPods plans n new pods. Their names are computed from the owner's version and the
// names in use. So if the same decision is proposed twice, the second proposal is rejected
// because the names exist, and there are not twice as many pods.
func (r *pass) createPods(set *replicator, n int) []*plan.Change {
	nextName, err := podcontrol.NameGenerator(r.World, set.owner)
	if err != nil {
		r.plan.AddProblem(err)
		return nil
	}
	warning := ""
	var denied error // a denial, such as a quota's
	var changes []*plan.Change
	for n > 0 && denied == nil {
		c := (&plan.Change{}).IfNamespaceActive(set.owner.GetNamespace()).IfLive(set.owner)
		var created []string
		for range min(n, podcontrol.Batch) {
			name := nextName(set.owner.GetName() + "-")
			pod, err := podcontrol.NewPod(r.World, set.owner, set.parsedSelector, set.template.DeepCopy(), name)
			if plan.IsDenial(err) {
				denied = err // those before it fit
				break
			}
			if err != nil {
				c.Fail(err)
				break
			}
			c.CreatePod(pod, set.parsedSelector)
			created = append(created, "Created pod: "+name)
			if len(changes)+len(created) == 1 {
				warning = cmp.Or(invalidTemplateWarning(pod), priorityWarning(r.World, set.owner.GetNamespace(), set.template))
			}
			if warning != "" {
				r.RecordEvent(c, pod, plan.Event{Source: set.source, Reason: "AskedInVain", Message: warning, Warning: true})
			}
		}
		if c.Err != nil {
			r.plan.AddProblem(plan.ObjectError(set.owner, c.Err))
			return append(changes, podcontrol.FailedCreate(r.World, set.owner, set.source, c.Err))
		}
		r.RecordEvents(c, set.owner, plan.Event{Source: set.source, Reason: "SuccessfulCreate"}, created)
		n -= podcontrol.Batch
		changes = append(changes, c)
	}
	if denied != nil {
		changes = append(changes, podcontrol.FailedCreate(r.World, set.owner, set.source, denied))
	}
	return changes
}

// invalidTemplateWarning says why a client would not be allowed to create this pod, or "". A
// template that an earlier version has accepted still makes pods, although they do not
// get everything that it asks for. The user must be told.
func invalidTemplateWarning(pod *corev1.Pod) string {
	errs := resource.ForObject(pod).Validate(pod)
	if len(errs) == 0 {
		return ""
	}
	text := "This pod's template was accepted by an older version, but is no longer valid: " + errs.ToAggregate().Error()
	return input.Clip(text, plan.MaxEventMessage)
}

// priorityWarning says which priority the pods of a template do not get, or is "".
func priorityWarning(w *plan.World, namespace string, template *corev1.PodTemplateSpec) string {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace}, Spec: *template.Spec.DeepCopy()}
	if err := resource.UsePriority(w.Decoder, w.View, pod); err != nil {
		return fmt.Sprintf("This pod has priority %d, but admission would reject it from a client: %v", ptr.Deref(pod.Spec.Priority, 0), err)
	}
	return ""
}

// deletePods plans the deletion of pods. If one of them has changed since it was chosen, its deletion
// is rejected.
func (r *pass) deletePods(set *replicator, pods []*corev1.Pod) []*plan.Change {
	var changes []*plan.Change
	for batch := range slices.Chunk(pods, podcontrol.Batch) {
		c := (&plan.Change{}).IfUnchanged(set.owner)
		var deleted []string
		for _, pod := range batch {
			if !set.scaled() { // nobody has asked for this deletion, so it must not cost a request
				pod = resource.WithMove(pod, resource.Move{Reason: resource.MoveSurplus, Time: r.Timestamp()})
			}
			c.Delete(pod, r.Now)
			deleted = append(deleted, "Deleted pod: "+pod.Name)
		}
		r.RecordEvents(c, set.owner, plan.Event{Source: set.source, Reason: "SuccessfulDelete"}, deleted)
		changes = append(changes, c)
	}
	return changes
}

// setStatus plans the status. The change is empty if the status is the same. A failure is
// why pods could not be made.
func (r *pass) setStatus(set *replicator, pods []*corev1.Pod, failure error) *plan.Change {
	status := set.status.DeepCopy()
	var counts counts
	if !set.untried {
		counts = r.count(pods, set.minReady)
	}
	status.Replicas = int32(len(pods))
	status.ReadyReplicas, status.AvailableReplicas = counts.ready, counts.available
	status.ObservedGeneration = set.owner.GetGeneration()
	if owner, ok := set.owner.(*appsv1.ReplicaSet); ok { // a ReplicationController has no such field
		status.TerminatingReplicas = new(r.terminating(owner))
	}
	status.FullyLabeledReplicas = 0
	wanted := labels.Set(set.template.Labels).AsSelectorPreValidated()
	for _, pod := range pods {
		if wanted.Matches(labels.Set(pod.Labels)) {
			status.FullyLabeledReplicas++
		}
	}
	r.setFailure(status, failure)
	c := &plan.Change{}
	if !apiequality.Semantic.DeepEqual(set.status, status) {
		c.Update(set.owner, set.withStatus(status))
	}
	return c
}

// setFailure keeps the condition ReplicaFailure as long as there is a failure.
func (r *pass) setFailure(status *appsv1.ReplicaSetStatus, failure error) {
	since := r.Timestamp()
	status.Conditions = slices.DeleteFunc(status.Conditions, func(c appsv1.ReplicaSetCondition) bool {
		if c.Type == appsv1.ReplicaSetReplicaFailure {
			since = c.LastTransitionTime
		}
		return c.Type == appsv1.ReplicaSetReplicaFailure
	})
	if failure != nil {
		status.Conditions = append(status.Conditions, appsv1.ReplicaSetCondition{Type: appsv1.ReplicaSetReplicaFailure,
			Status: corev1.ConditionTrue, LastTransitionTime: since, Reason: "FailedCreate", Message: failure.Error()})
	}
}

// counts says how many pods are active, ready and available.
type counts struct{ active, ready, available int32 }

// count counts active pods. Those on unreachable nodes are not ready, whatever their status says. If
// a pod is about to become available, it asks for another pass at that time.
func (r *pass) count(pods []*corev1.Pod, minReadySeconds int32) counts {
	c := counts{active: int32(len(pods))}
	for _, pod := range pods {
		if !podutil.Ready(pod) || r.Index().IsUnreachable(pod.Spec.NodeName) {
			continue
		}
		c.ready++
		yes, left := podcontrol.Available(r.World, pod, time.Duration(minReadySeconds)*time.Second)
		if yes {
			c.available++
		} else if left > 0 {
			r.plan.RequeueAfter(left)
		}
	}
	return c
}

// claimed lists the active pods among the owned ones that the selector matches.
func claimed(owned []*corev1.Pod, selector labels.Selector) []*corev1.Pod {
	var pods []*corev1.Pod
	for _, pod := range owned {
		if podutil.Active(pod) && selector.Matches(labels.Set(pod.Labels)) {
			pods = append(pods, pod)
		}
	}
	return pods
}
