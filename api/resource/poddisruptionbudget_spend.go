package resource

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// SpendBudget returns the budget that an evictor writes together with a pod's deletion. counted is the result of
// CountBudgetAmong for the stored budget, without that pod.
//
// Invariant: the result differs from the stored budget. A write of equal bytes takes no revision, so it would let a
// concurrent eviction pass whenever the new count equals a stale status.
func SpendBudget(
	stored, counted *policyv1.PodDisruptionBudget, pod *corev1.Pod, now metav1.Time,
) *policyv1.PodDisruptionBudget {
	if !apiequality.Semantic.DeepEqual(stored.Status, counted.Status) {
		return counted
	}
	expired := now.Add(-time.Hour) // so the entry holds back no later pod of that name
	if stored.Status.DisruptedPods[pod.Name].Unix() == expired.Unix() {
		expired = expired.Add(-time.Second)
	}
	spent := counted.DeepCopy()
	if spent.Status.DisruptedPods == nil {
		spent.Status.DisruptedPods = map[string]metav1.Time{}
	}
	spent.Status.DisruptedPods[pod.Name] = metav1.NewTime(expired)
	return spent
}
