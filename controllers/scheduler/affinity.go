package scheduler

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
)

// affinityTerm is a pod affinity or anti-affinity term, with the counts of its matching pods.
type affinityTerm struct {
	*podCounts
	weight int64 // of a preferred term; negative for anti-affinity
}

// weightOfRequired marks the required affinity of existing pods, which attracts the pods that it selects a little.
const weightOfRequired = 0

// satisfiesAffinity reports whether each of the node's domains has a matching pod. The first pod of a group that
// matches its own terms may go to any domain.
func (t *affinityTerms) satisfiesAffinity(n *node) bool {
	isNear, isFirst := true, t.matchesSelf
	for i := range t.affinity {
		count, ok := t.affinity[i].at(n)
		if !ok {
			return false
		}
		isNear = isNear && count > 0
		isFirst = isFirst && t.affinity[i].total == 0
	}
	return isNear || isFirst
}

// satisfiesAntiAffinity reports whether the node's domain has no matching pod.
func (c *affinityTerm) satisfiesAntiAffinity(n *node) bool {
	count, _ := c.at(n)
	return count == 0
}

// affinityTerms holds a pod's own terms, and the terms of existing pods that select it.
type affinityTerms struct {
	affinity             []affinityTerm
	matchesSelf          bool // the pod matches all terms of affinity
	antiAffinity         []affinityTerm
	preferred            []affinityTerm
	existingAntiAffinity []*podCounts // of pods whose required anti-affinity selects this one
}

func (s *State) affinityTermsOf(pod *corev1.Pod) (out affinityTerms, err error) {
	for _, c := range s.antiAffinities.byNamespace[pod.Namespace] {
		if c.total > 0 && c.selects(pod) {
			out.existingAntiAffinity = append(out.existingAntiAffinity, c)
		}
	}
	for _, c := range s.preferences.byNamespace[pod.Namespace] {
		if c.total > 0 && c.selects(pod) {
			out.preferred = append(out.preferred, affinityTerm{podCounts: c, weight: c.weight})
		}
	}
	affinity := pod.Spec.Affinity
	if affinity == nil {
		return out, nil
	}
	required := func(terms []corev1.PodAffinityTerm) (list []affinityTerm) {
		for i := range terms {
			var c affinityTerm
			if c, err = s.affinityTermOf(pod, &terms[i], err); err == nil {
				list = append(list, c)
			}
		}
		return list
	}
	prefer := func(terms []corev1.WeightedPodAffinityTerm, sign int64) {
		for i := range terms {
			var c affinityTerm
			if c, err = s.affinityTermOf(pod, &terms[i].PodAffinityTerm, err); err == nil {
				c.weight = sign * int64(terms[i].Weight)
				out.preferred = append(out.preferred, c)
			}
		}
	}
	if a := affinity.PodAffinity; a != nil {
		out.affinity, err = s.requiredAffinityOf(pod, a.RequiredDuringSchedulingIgnoredDuringExecution)
		out.matchesSelf = len(out.affinity) > 0 && out.affinity[0].selects(pod)
		prefer(a.PreferredDuringSchedulingIgnoredDuringExecution, 1)
	}
	if a := affinity.PodAntiAffinity; a != nil {
		out.antiAffinity = required(a.RequiredDuringSchedulingIgnoredDuringExecution)
		prefer(a.PreferredDuringSchedulingIgnoredDuringExecution, -1)
	}
	return out, err
}

// affinityTermOf counts the pods that a term selects. It does nothing after an earlier error.
func (s *State) affinityTermOf(pod *corev1.Pod, term *corev1.PodAffinityTerm, earlier error) (affinityTerm, error) {
	if earlier != nil {
		return affinityTerm{}, earlier
	}
	pods, err := s.podSelectorOf(pod, term)
	if err != nil {
		return affinityTerm{}, err
	}
	return s.countedTerm(pods, term.TopologyKey), nil
}

// requiredAffinityOf counts only the pods that match all terms, as kube-scheduler does.
func (s *State) requiredAffinityOf(pod *corev1.Pod, terms []corev1.PodAffinityTerm) (list []affinityTerm, _ error) {
	var common podSelector
	for i := range terms {
		pods, err := s.podSelectorOf(pod, &terms[i])
		if err != nil {
			return nil, err
		}
		if i > 0 {
			pods = pods.intersect(common)
		}
		common = pods
	}
	for i := range terms {
		list = append(list, s.countedTerm(common, terms[i].TopologyKey))
	}
	return list, nil
}

func (s *State) countedTerm(pods podSelector, topologyKey string) affinityTerm {
	c, isNew := s.matching.getOrCreate(pods, s.topology(topologyKey), topologyKey, "")
	if isNew {
		s.countExisting(c)
	}
	return affinityTerm{podCounts: c}
}

// antiAffinityCountsOf returns, for each required anti-affinity term of the pod, the counts of the pods
// that have this term. An invalid term is skipped: the pod could not have been scheduled with it.
func (s *State) antiAffinityCountsOf(pod *corev1.Pod) (counts []*podCounts) {
	if pod.Spec.Affinity == nil || pod.Spec.Affinity.PodAntiAffinity == nil {
		return nil
	}
	terms := pod.Spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	for i := range terms {
		pods, err := s.podSelectorOf(pod, &terms[i])
		if err != nil {
			continue
		}
		c, _ := s.antiAffinities.getOrCreate(pods, s.topology(terms[i].TopologyKey), terms[i].TopologyKey, "")
		counts = append(counts, c)
	}
	return counts
}

// preferenceCountsOf returns, for each preferred term and each required affinity of the pod, the counts of the pods
// that have this term. Such a term does not affect pods of other namespaces, because their owners could neither see
// nor forbid it.
func (s *State) preferenceCountsOf(pod *corev1.Pod) (counts []*podCounts) {
	if pod.Spec.Affinity == nil {
		return nil
	}
	add := func(term corev1.PodAffinityTerm, weight int64) {
		pods, err := s.podSelectorOf(pod, &term)
		if err != nil || !slices.Contains(pods.namespaces, pod.Namespace) {
			return
		}
		pods.namespaces = []string{pod.Namespace}
		c, _ := s.preferences.getOrCreate(pods, s.topology(term.TopologyKey), term.TopologyKey, strconv.FormatInt(weight, 10))
		c.weight = weight
		counts = append(counts, c)
	}
	if a := pod.Spec.Affinity.PodAffinity; a != nil {
		for _, term := range a.RequiredDuringSchedulingIgnoredDuringExecution {
			add(term, weightOfRequired)
		}
		for _, term := range a.PreferredDuringSchedulingIgnoredDuringExecution {
			add(term.PodAffinityTerm, int64(term.Weight))
		}
	}
	if a := pod.Spec.Affinity.PodAntiAffinity; a != nil {
		for _, term := range a.PreferredDuringSchedulingIgnoredDuringExecution {
			add(term.PodAffinityTerm, -int64(term.Weight))
		}
	}
	return counts
}

// podSelectorOf resolves the namespaces and the label selector of a term.
func (s *State) podSelectorOf(pod *corev1.Pod, term *corev1.PodAffinityTerm) (podSelector, error) {
	if term.LabelSelector == nil {
		return noPods, nil
	}
	selector, err := selectorOf(pod, term.LabelSelector, term.MatchLabelKeys, term.MismatchLabelKeys)
	if err != nil {
		return podSelector{}, fmt.Errorf("label selector of pod affinity: %w", err)
	}
	if len(term.Namespaces) == 0 && term.NamespaceSelector == nil {
		return podSelector{namespaces: []string{pod.Namespace}, selector: selector}, nil
	}
	namespaces := map[string]bool{}
	for _, name := range term.Namespaces {
		namespaces[name] = true
	}
	if term.NamespaceSelector != nil {
		chosen, err := metav1.LabelSelectorAsSelector(term.NamespaceSelector)
		if err != nil {
			return podSelector{}, fmt.Errorf("namespace selector of pod affinity: %w", err)
		}
		for name, set := range s.namespaceLabels() {
			if chosen.Matches(set) {
				namespaces[name] = true
			}
		}
	}
	return podSelector{namespaces: slices.Sorted(maps.Keys(namespaces)), selector: selector}, nil
}

// selectorOf merges matchLabelKeys (same) and mismatchLabelKeys (different) into a selector.
func selectorOf(pod *corev1.Pod, base *metav1.LabelSelector, same, different []string) (labels.Selector, error) {
	selector, err := metav1.LabelSelectorAsSelector(base)
	if err != nil {
		return nil, err
	}
	add := func(keys []string, operator selection.Operator) {
		for _, key := range keys {
			value, ok := pod.Labels[key]
			if !ok || err != nil {
				continue // a key that the pod lacks is ignored
			}
			var r *labels.Requirement
			if r, err = labels.NewRequirement(key, operator, []string{value}); err == nil {
				selector = selector.Add(*r)
			}
		}
	}
	add(same, selection.In)
	add(different, selection.NotIn)
	return selector, err
}
