package controllers

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
)

const (
	// podBurst is how many pods of one ReplicaSet are created or deleted in
	// one pass, and podBatch how many by one command.
	podBurst = 500
	podBatch = 50

	// maxEventMessage is how long an event's message may be, in bytes.
	maxEventMessage = 1024
)

// replicator is a ReplicaSet or a ReplicationController: both keep a number of pods.
type replicator struct {
	owner    object // as it is in the view
	source   string // of its events
	selector *metav1.LabelSelector
	selects  labels.Selector // the same, parsed
	template *corev1.PodTemplateSpec
	wanted   int
	minReady int32
	status   *appsv1.ReplicaSetStatus
	// withStatus returns a copy of the owner with another status.
	withStatus func(*appsv1.ReplicaSetStatus) object
}

func (r *replication) replicaSet(set *appsv1.ReplicaSet) []*change {
	return r.replicate(&replicator{
		owner: set, source: "replicaset-controller", selector: set.Spec.Selector, template: &set.Spec.Template,
		wanted: int(ptr.Deref(set.Spec.Replicas, 1)), minReady: set.Spec.MinReadySeconds, status: &set.Status,
		withStatus: func(status *appsv1.ReplicaSetStatus) object {
			updated := set.DeepCopy()
			updated.Status = *status
			return updated
		},
	})
}

// replicate plans the pods and the status of a replicator.
func (r *replication) replicate(set *replicator) []*change {
	selector, err := podSelector(set.selector)
	if err != nil {
		r.plan.problem(describe(set.owner, err))
		return []*change{r.failedCreate(set.owner, set.source, err)}
	}
	set.selects = selector
	namespace := set.owner.GetNamespace()
	if set.owner.GetDeletionTimestamp() != nil {
		return []*change{r.setStatus(set, claimed(r.podsOf.by(set.owner), selector), nil)}
	}
	if claims := claim(set.owner, selector, r.podsOf.by(set.owner), r.podsOf.orphans(set.owner, selector)); len(claims) > 0 {
		return claims // the next pass counts the pods that are owned then
	}
	pods := claimed(r.podsOf.by(set.owner), selector)
	missing := min(set.wanted-len(pods), placesToWait(set.template, slices.Values(pods)))
	pause := r.pause(set)
	switch {
	case missing > 0 && pause > 0:
		r.plan.again(pause)
	case missing > 0 && r.live(namespace):
		_, err := r.newPod(set.owner, set.selects, set.template.DeepCopy(), set.owner.GetName())
		if err != nil { // the others would fail as well
			return []*change{r.failedCreate(set.owner, set.source, err), r.setStatus(set, pods, err)}
		}
		if len(set.status.Conditions) > 0 { // ReplicaFailure: they will probably be denied again
			missing = min(missing, podBatch)
		}
		return r.createPods(set, missing)
	case missing < 0:
		return r.deletePods(set, pods, min(-missing, podBurst))
	}
	return []*change{r.setStatus(set, pods, nil)}
}

const (
	// If all pods of a ReplicaSet have failed, it replaces them at once. If they fail
	// again it waits, twice as long each time, counted from their creation.
	replaceBase, replaceLimit = time.Second, time.Minute
	// failureMemory is how long a failed pod counts, from its creation.
	failureMemory = 10 * time.Minute
)

// pause is how long the ReplicaSet must wait before it creates pods, because all of its
// pods have failed several times. A machine may end pods as soon as they start, by
// mistake or on purpose, and each new pod costs the cluster several writes.
func (r *replication) pause(set *replicator) time.Duration {
	failed, newest := 0, time.Time{}
	for _, pod := range r.podsOf.by(set.owner) {
		created := r.adjust(pod.CreationTimestamp.Time)
		if created.After(newest) {
			newest = created
		}
		if pod.Status.Phase == corev1.PodFailed && r.now.Sub(created) < failureMemory {
			failed++
		}
	}
	rounds := failed / max(set.wanted, 1)
	if rounds < 2 {
		return 0
	}
	return newest.Add(min(replaceBase<<min(rounds-2, 10), replaceLimit)).Sub(r.now)
}

// createPods plans n new pods. Their names are computed from the owner's version and the
// names in use. So if the same decision is proposed twice, the second proposal is refused
// because the names exist, and there are not twice as many pods.
func (r *replication) createPods(set *replicator, n int) []*change {
	draw, err := r.podNames(set.owner)
	if err != nil {
		r.plan.problem(err)
		return nil
	}
	inVain := ""
	var full error // a denial, such as a quota's
	var changes []*change
	for n > 0 && full == nil {
		c := (&change{}).namespace(set.owner.GetNamespace()).live(set.owner)
		var created []string
		for range min(n, podBatch) {
			name := draw(set.owner.GetName() + "-")
			pod, err := r.newPod(set.owner, set.selects, set.template.DeepCopy(), name)
			if isDenial(err) {
				full = err // those before it fit
				break
			}
			if err != nil {
				c.fail(err)
				break
			}
			c.createPod(pod, set.selects)
			created = append(created, "Created pod: "+name)
			if len(changes)+len(created) == 1 {
				inVain = cmp.Or(askedInVain(pod), r.priorityInVain(set.owner.GetNamespace(), set.template))
			}
			if inVain != "" {
				r.tell(c, pod, report{source: set.source, reason: "AskedInVain", message: inVain, warning: true})
			}
		}
		if c.err != nil {
			r.plan.problem(describe(set.owner, c.err))
			return append(changes, r.failedCreate(set.owner, set.source, c.err))
		}
		r.tellEach(c, set.owner, report{source: set.source, reason: "SuccessfulCreate"}, created)
		n -= podBatch
		changes = append(changes, c)
	}
	if full != nil {
		changes = append(changes, r.failedCreate(set.owner, set.source, full))
	}
	return changes
}

// askedInVain says why a client would not be allowed to create this pod, or "". A
// template that an earlier version has accepted still makes pods, although they do not
// get everything that it asks for. The user must be told.
func askedInVain(pod *corev1.Pod) string {
	errs := resource.ForObject(pod).Validate(pod)
	if len(errs) == 0 {
		return ""
	}
	text := "This pod's template was accepted by an older version, but is no longer valid: " + errs.ToAggregate().Error()
	return strings.ToValidUTF8(text[:min(len(text), maxEventMessage)], "")
}

// priorityInVain says which priority the pods of a template do not get, or is "".
func (w *world) priorityInVain(namespace string, template *corev1.PodTemplateSpec) string {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace}, Spec: *template.Spec.DeepCopy()}
	if err := resource.UsePriority(w.decoder, w.view, pod); err != nil {
		return fmt.Sprintf("This pod has priority %d, but admission would reject it from a client: %v", ptr.Deref(pod.Spec.Priority, 0), err)
	}
	return ""
}

// deletePods plans the deletion of n pods, in the order of rankForDeletion. If one of
// them has changed since it was chosen, its deletion is refused.
func (r *replication) deletePods(set *replicator, pods []*corev1.Pod, n int) []*change {
	var changes []*change
	for batch := range slices.Chunk(rankForDeletion(pods)[:n], podBatch) {
		c := (&change{}).same(set.owner)
		var deleted []string
		for _, pod := range batch {
			c.delete(pod, r.now)
			deleted = append(deleted, "Deleted pod: "+pod.Name)
		}
		r.tellEach(c, set.owner, report{source: set.source, reason: "SuccessfulDelete"}, deleted)
		changes = append(changes, c)
	}
	return changes
}

// setStatus plans the status. The change is empty if the status is the same. A failure is
// why pods could not be made.
func (r *replication) setStatus(set *replicator, pods []*corev1.Pod, failure error) *change {
	status := set.status.DeepCopy()
	counts := r.count(pods, set.minReady)
	status.Replicas = int32(len(pods))
	status.ReadyReplicas, status.AvailableReplicas = counts.ready, counts.available
	status.ObservedGeneration = set.owner.GetGeneration()
	status.FullyLabeledReplicas = 0
	wanted := labels.Set(set.template.Labels).AsSelectorPreValidated()
	for _, pod := range pods {
		if wanted.Matches(labels.Set(pod.Labels)) {
			status.FullyLabeledReplicas++
		}
	}
	r.setFailure(status, failure)
	c := &change{}
	if !apiequality.Semantic.DeepEqual(set.status, status) {
		c.update(set.owner, set.withStatus(status))
	}
	return c
}

// setFailure keeps the condition ReplicaFailure as long as there is a failure.
func (r *replication) setFailure(status *appsv1.ReplicaSetStatus, failure error) {
	since := r.stamp()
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

// count counts active pods. If one of them is about to become available, it asks for
// another pass at that time.
func (r *replication) count(pods []*corev1.Pod, minReadySeconds int32) counts {
	c := counts{active: int32(len(pods))}
	for _, pod := range pods {
		if !ready(pod) {
			continue
		}
		c.ready++
		yes, left := r.podAvailable(pod, time.Duration(minReadySeconds)*time.Second)
		if yes {
			c.available++
		} else if left > 0 {
			r.plan.again(left)
		}
	}
	return c
}
