package index

import (
	"iter"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// hasLabels reports whether the labels of a resource are indexed.
func hasLabels(groupResource string) bool {
	return groupResource == pods || groupResource == replicaSets || groupResource == revisions || groupResource == endpointSlices
}

// Select yields, in key order, the objects of a namespace that a selector may match and that are
// in the sets of all terms. The caller still has to apply the selector. Without a requirement
// that names values, a namespace or a resource that Label knows, that is a scan.
func (s *Snapshot) Select(groupResource, namespace string, selector labels.Selector, terms ...Term) iter.Seq[*fsm.Object] {
	requirements, selectable := selector.Requirements()
	if !selectable {
		return s.Find()
	}
	terms = slices.Clip(terms)
	var oneOf []Term
	for _, r := range requirements {
		op := r.Operator()
		if namespace == "" || !hasLabels(groupResource) || op != selection.Equals && op != selection.DoubleEquals && op != selection.In {
			continue
		}
		var values []Term
		for _, value := range r.ValuesUnsorted() {
			values = append(values, Label(groupResource, namespace, r.Key(), value))
		}
		if len(values) == 1 {
			terms = append(terms, values[0])
		} else {
			oneOf = values
		}
	}
	switch {
	case len(oneOf) > 0:
		var all []*fsm.Object
		for _, t := range oneOf {
			all = slices.AppendSeq(all, s.Find(append(terms, t)...))
		}
		return slices.Values(sorted(all))
	case len(terms) > 0:
		return s.Find(terms...)
	}
	return s.view.List(groupResource, namespace)
}

func sorted(objects []*fsm.Object) []*fsm.Object {
	slices.SortFunc(objects, func(a, b *fsm.Object) int { return a.Key.Compare(b.Key) })
	return slices.Compact(objects)
}

// Selecting is the reverse of Select: it returns, in key order, the objects of a resource with a
// selector that may match these labels in a namespace. It knows the selectors of workloads,
// Services and PodDisruptionBudgets, and the pod affinity of pods that have a node.
func (s *Snapshot) Selecting(groupResource, namespace string, set map[string]string) []*fsm.Object {
	var all []*fsm.Object
	for _, t := range s.selectorTerms(groupResource, namespace, set) {
		all = slices.AppendSeq(all, s.Find(t))
	}
	return sorted(all)
}

// selectorTerms returns the terms of the selectors that may match a set of labels. A selector is
// filed under all of its exact requirements together. So a lookup costs one probe for each
// combination of label keys in use, however many selectors share a label.
func (s *Snapshot) selectorTerms(groupResource, namespace string, set map[string]string) (terms []Term) {
	for _, namespace := range []string{namespace, anyNamespace} {
		for keys := range s.group(term("selector keys", groupResource, namespace)) {
			terms = append(terms, selectorTerm(groupResource, namespace, keys.class, set))
		}
	}
	return terms
}

// anyNamespace is where selectors are filed that look beyond their own namespace.
const anyNamespace = ""

func selectorTerm(groupResource, namespace, keys string, set map[string]string) Term {
	var values strings.Builder
	for key := range strings.SplitSeq(keys, ",") {
		values.WriteString(set[key])
		values.WriteByte(',')
	}
	return term("selector", groupResource, namespace, keys, values.String())
}

// selector records the label keys of a selector, and returns the term to file it under.
func (e *entry) selector(namespace string, selector *metav1.LabelSelector) Term {
	exact := map[string]string{}
	if selector != nil {
		maps.Copy(exact, selector.MatchLabels)
		for _, r := range selector.MatchExpressions {
			if r.Operator == metav1.LabelSelectorOpIn && len(r.Values) == 1 {
				exact[r.Key] = r.Values[0]
			}
		}
	}
	keys := strings.Join(slices.Sorted(maps.Keys(exact)), ",")
	e.counters = append(e.counters, counter{group: term("selector keys", e.key.Resource, namespace), class: keys, n: 1})
	return selectorTerm(e.key.Resource, namespace, keys, exact)
}

// BudgetsOf is resource.BudgetsOf without a scan of the namespace.
func (s *Snapshot) BudgetsOf(d *resource.Decoder, pod *corev1.Pod) ([]*policyv1.PodDisruptionBudget, error) {
	return resource.BudgetsAmong(d, slices.Values(s.Selecting(budgets, pod.Namespace, pod.Labels)), pod)
}

// CountBudget is resource.CountBudgetAmong the pods of the index. Pods on Unreachable nodes are
// not healthy: they still say Ready, and so do their replacements.
func (s *Snapshot) CountBudget(d *resource.Decoder, b *policyv1.PodDisruptionBudget, gone map[types.UID]bool, now metav1.Time) (*policyv1.PodDisruptionBudget, error) {
	candidates := func(selector labels.Selector) iter.Seq[*fsm.Object] { return s.Select(pods, b.Namespace, selector) }
	gone, err := s.withUnreachable(d, gone, b)
	if err != nil {
		return nil, err
	}
	return resource.CountBudgetAmong(d, s.view, candidates, b, gone, now)
}
