package resource

import (
	"fmt"
	"iter"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// MaxBudgets is how many PodDisruptionBudgets of one pod an eviction is counted against. Kubernetes
// allows one.
const MaxBudgets = 10

// BudgetsOf returns the PodDisruptionBudgets that select a pod.
func BudgetsOf(d *Decoder, v *fsm.View, pod *corev1.Pod) ([]*policyv1.PodDisruptionBudget, error) {
	return BudgetsAmong(d, v.List(disruptionBudgetKind.GroupResource(), pod.Namespace), pod)
}

// BudgetsAmong is BudgetsOf for a caller that knows which budgets may cover the pod.
func BudgetsAmong(d *Decoder, candidates iter.Seq[*fsm.Object], pod *corev1.Pod) ([]*policyv1.PodDisruptionBudget, error) {
	var covering []*policyv1.PodDisruptionBudget
	for stored := range candidates {
		b, err := decodeAs[*policyv1.PodDisruptionBudget](d, stored)
		if err != nil {
			return nil, err
		}
		selector, err := metav1.LabelSelectorAsSelector(b.Spec.Selector)
		if err != nil {
			return nil, fmt.Errorf("selector of PodDisruptionBudget %s: %w", b.Name, err)
		}
		if selector.Matches(labels.Set(pod.Labels)) {
			covering = append(covering, b)
		}
	}
	return covering, nil
}

// MarkDisrupted sets the DisruptionTarget condition of a pod that is about to be evicted or preempted.
func MarkDisrupted(pod *corev1.Pod, reason, message string, now metav1.Time) {
	wanted := corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: reason, Message: message, LastTransitionTime: now}
	for i := range pod.Status.Conditions {
		if pod.Status.Conditions[i].Type == wanted.Type {
			pod.Status.Conditions[i] = wanted
			return
		}
	}
	pod.Status.Conditions = append(pod.Status.Conditions, wanted)
}

// Healthy reports whether a pod counts as an available replica, as for its budgets: it is ready, has not
// finished, and is not being deleted.
func Healthy(pod *corev1.Pod) bool { return wire.PodActive(pod) && wire.PodReady(pod) }

// CountBudgetAmong computes the status of a budget, as if the pods in gone were deleted. candidates lists the pods
// that a selector may match. A caller that deletes pods writes this status in the same command, with a precondition
// on the budget's revision. So the second of two concurrent evictions has to count again.
func CountBudgetAmong(d *Decoder, v *fsm.View, candidates func(labels.Selector) iter.Seq[*fsm.Object], b *policyv1.PodDisruptionBudget, gone map[types.UID]bool, now metav1.Time) (*policyv1.PodDisruptionBudget, error) {
	selector, err := metav1.LabelSelectorAsSelector(b.Spec.Selector)
	if err != nil {
		return nil, fmt.Errorf("selector of PodDisruptionBudget %s: %w", b.Name, err)
	}
	counted := b.DeepCopy()
	s := &counted.Status
	s.ObservedGeneration, s.DisruptedPods = b.Generation, nil
	pods := budgetPods{replicas: map[types.UID]int32{}}
	for stored := range candidates(selector) {
		pod, err := decodeAs[*corev1.Pod](d, stored)
		if err != nil {
			return nil, err
		}
		if !selector.Matches(labels.Set(pod.Labels)) {
			continue
		}
		disrupted := awaitsDeletion(b, pod, now)
		if disrupted {
			if s.DisruptedPods == nil {
				s.DisruptedPods = map[string]metav1.Time{}
			}
			s.DisruptedPods[pod.Name] = b.Status.DisruptedPods[pod.Name]
		}
		if err := pods.add(d, v, pod, Healthy(pod) && !gone[pod.UID] && !disrupted); err != nil {
			return nil, err
		}
	}
	if s.ExpectedPods, s.DesiredHealthy, err = expectedAndDesiredPods(&b.Spec, pods.count, pods.wanted()); err != nil {
		return nil, fmt.Errorf("PodDisruptionBudget %s: %w", b.Name, err)
	}
	byReplicas := b.Spec.MaxUnavailable != nil || b.Spec.MinAvailable != nil && b.Spec.MinAvailable.Type != intstr.Int
	s.CurrentHealthy = pods.healthy
	if byReplicas && len(pods.replicas) > 0 {
		s.CurrentHealthy -= pods.healthyUnscaled // they are not expected, so they must not stand in for a replica
	}
	s.DisruptionsAllowed = max(s.CurrentHealthy-s.DesiredHealthy, 0)
	if s.ExpectedPods <= 0 {
		s.DisruptionsAllowed = 0
	}
	condition := metav1.Condition{Type: policyv1.DisruptionAllowedCondition, Status: metav1.ConditionTrue, Reason: policyv1.SufficientPodsReason,
		ObservedGeneration: b.Generation, LastTransitionTime: now}
	if s.DisruptionsAllowed == 0 {
		condition.Status, condition.Reason = metav1.ConditionFalse, policyv1.InsufficientPodsReason
	}
	if byReplicas && len(pods.replicas) == 0 && pods.unscaled != nil {
		condition.Reason = policyv1.SyncFailedReason
		condition.Message = fmt.Sprintf("%s %s has no number of replicas: set minAvailable to a number of pods",
			pods.unscaled.Kind, pods.unscaled.Name)
	}
	meta.SetStatusCondition(&s.Conditions, condition)
	return counted, nil
}

// DisruptionTimeout is how long an entry of a budget's status.disruptedPods lasts, as in Kubernetes.
const DisruptionTimeout = 2 * time.Minute

// awaitsDeletion reports whether a client has announced in status.disruptedPods that it will delete the pod.
// Evictions need no such entry, because they delete the pod in the same command.
func awaitsDeletion(b *policyv1.PodDisruptionBudget, pod *corev1.Pod, now metav1.Time) bool {
	since, listed := b.Status.DisruptedPods[pod.Name]
	return listed && pod.DeletionTimestamp == nil && now.Sub(since.Time) < DisruptionTimeout
}

// budgetPods sums up the pods that a budget selects.
type budgetPods struct {
	count, healthy int32
	replicas       map[types.UID]int32 // by controller
	// unscaled is one of the controllers that have no number of replicas, such as a Job.
	unscaled        *metav1.OwnerReference
	healthyUnscaled int32
}

func (p *budgetPods) add(d *Decoder, v *fsm.View, pod *corev1.Pod, healthy bool) error {
	uid, replicas, scaled, err := controllerScale(d, v, pod)
	if err != nil {
		return err
	}
	if !wire.PodFinished(pod) {
		p.count++
	}
	if healthy {
		p.healthy++
	}
	if scaled {
		p.replicas[uid] = replicas
	} else if owner := metav1.GetControllerOfNoCopy(pod); owner != nil {
		p.unscaled = owner
		if healthy {
			p.healthyUnscaled++
		}
	}
	return nil
}

// wanted is the sum of their controllers' replicas.
func (p *budgetPods) wanted() (sum int32) {
	for _, replicas := range p.replicas {
		sum += replicas
	}
	return sum
}

// expectedAndDesiredPods computes status.expectedPods and status.desiredHealthy. count is the number
// of existing pods, and wanted the sum of their controllers' replicas.
func expectedAndDesiredPods(s *policyv1.PodDisruptionBudgetSpec, count, wanted int32) (expected, desired int32, err error) {
	switch {
	case s.MaxUnavailable != nil:
		n, err := intstr.GetScaledValueFromIntOrPercent(s.MaxUnavailable, int(wanted), true)
		return wanted, max(wanted-int32(n), 0), err
	case s.MinAvailable != nil && s.MinAvailable.Type == intstr.Int:
		return count, s.MinAvailable.IntVal, nil
	case s.MinAvailable != nil:
		n, err := intstr.GetScaledValueFromIntOrPercent(s.MinAvailable, int(wanted), true)
		return wanted, int32(n), err
	}
	return 0, 0, nil // an empty budget allows no disruption
}

// controllerScale returns the controller that sets the number of replicas for a pod, and that number.
// For a ReplicaSet of a Deployment it is the Deployment.
func controllerScale(d *Decoder, v *fsm.View, pod *corev1.Pod) (owner types.UID, replicas int32, found bool, err error) {
	ref := metav1.GetControllerOfNoCopy(pod)
	ownsReplicaSet := false // a custom owner counts as a Deployment does: an operator may run many workloads
	for range 4 {           // owners do not nest deeper, and a cycle must end
		if ref == nil {
			break
		}
		group, _ := schema.ParseGroupVersion(ref.APIVersion) // a malformed apiVersion matches no kind
		k := d.KindOfOwner(v, group.WithKind(ref.Kind))
		if k == nil || k.Scale == nil && !k.custom || k.custom && found && !ownsReplicaSet {
			break
		}
		stored := v.Get(k.Key(pod.Namespace, ref.Name))
		if stored == nil || stored.UID != string(ref.UID) {
			break
		}
		obj, err := d.Decode(stored)
		if err != nil {
			return "", 0, false, err
		}
		if k = k.ScaledAs(obj); k == nil {
			break
		}
		ownsReplicaSet = k == replicaSetKind
		scale, err := k.Scale.Get(obj)
		if err != nil {
			return "", 0, false, err
		}
		owner, replicas, found = ref.UID, scale.Spec.Replicas, true
		ref = metav1.GetControllerOfNoCopy(obj.(metav1.Object))
	}
	return owner, replicas, found, nil
}

// Evictable reports whether a budget lets the pod go. One that is not healthy anyway may go
// if enough others are, or if the budget says so.
func Evictable(healthy bool, b *policyv1.PodDisruptionBudget) bool {
	if b.Status.DisruptionsAllowed > 0 {
		return true
	}
	if healthy {
		return false
	}
	policy := b.Spec.UnhealthyPodEvictionPolicy
	alwaysAllowed := policy != nil && *policy == policyv1.AlwaysAllow
	budgetIsMet := b.Status.DesiredHealthy > 0 && b.Status.CurrentHealthy >= b.Status.DesiredHealthy
	return alwaysAllowed || budgetIsMet
}
