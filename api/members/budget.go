package members

import (
	"slices"

	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// applyBudgets takes the strictest of the budgets that cover the whole set. A budget for a part of the set, such
// as CloudNativePG's for its primary, does not say how many members must be up.
func (s *Set) applyBudgets(budgets []*policyv1.PodDisruptionBudget) {
	s.Needed = len(s.Members)/2 + 1
	for _, b := range budgets {
		needed, valid := s.neededBy(b)
		if valid && s.isCoveredBy(b) && (s.Budget == "" || needed > s.Needed) {
			s.Needed = needed
			s.Budget = b.Name
		}
	}
}

func (s *Set) isCoveredBy(b *policyv1.PodDisruptionBudget) bool {
	selector, err := metav1.LabelSelectorAsSelector(b.Spec.Selector)
	return err == nil && !slices.ContainsFunc(s.Members, func(m *Member) bool {
		return m.Pod != nil && !selector.Matches(labels.Set(m.Pod.Labels))
	})
}

// neededBy reads the spec, because the status of some budgets counts only the pods that exist.
func (s *Set) neededBy(b *policyv1.PodDisruptionBudget) (needed int, valid bool) {
	covered := max(len(s.Members), int(b.Status.ExpectedPods))
	var spare int
	var err error
	if b.Spec.MaxUnavailable != nil {
		spare, err = intstr.GetScaledValueFromIntOrPercent(b.Spec.MaxUnavailable, covered, true)
	} else {
		var available int
		available, err = intstr.GetScaledValueFromIntOrPercent(b.Spec.MinAvailable, covered, true)
		spare = covered - available
	}
	// A budget that lets all members stop does not make a set without members work.
	return max(len(s.Members)-max(spare, 0), 1), err == nil
}
