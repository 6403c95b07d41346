package scheduling

import (
	"iter"
	"slices"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
	"github.com/shepherd-project/shepherd/fsm"
)

// schedulerSource lets package scheduler read pods from the index on demand.
func schedulerSource(w *plan.World) *scheduler.Source {
	x, asked, given := w.Index(), map[index.Term]bool{}, map[*fsm.Object]bool{}
	// The scheduler keeps the pods that it was given.
	unseen := func(stored iter.Seq[*fsm.Object]) (pods []*corev1.Pod) {
		for o := range stored {
			if o.Key.Resource != res.Pods || given[o] {
				continue
			}
			if pod, ok := plan.Decode[*corev1.Pod](w, o); ok {
				pods, given[o] = append(pods, pod), true
			}
		}
		return pods
	}
	once := func(t index.Term) []*corev1.Pod {
		if asked[t] {
			return nil
		}
		asked[t] = true
		return unseen(x.Find(t))
	}
	return &scheduler.Source{
		Requested: x.RequestedAndAssumed, LowestPriority: x.LowestPriority(),
		Namespaces:    func() map[string]labels.Set { return namespaceLabels(w) },
		Budgets:       func() []scheduler.Budget { return budgets(w) },
		ServiceLabels: func(pod *corev1.Pod) map[string]string { return serviceLabels(w, pod) },
		OnNode:        func(node string) []*corev1.Pod { return once(index.OnNode(node)) },
		Selected: func(namespace string, s labels.Selector) []*corev1.Pod {
			return unseen(x.Select(res.Pods, namespace, s))
		},
		Related: func(pod *corev1.Pod, hostPorts []int32) []*corev1.Pod {
			pods := unseen(slices.Values(x.Selecting(res.Pods, pod.Namespace, pod.Labels)))
			if ref := plan.ControllerOf(pod); ref != nil {
				pods = append(pods, once(index.OwnedBy(string(ref.UID)))...)
			}
			for _, port := range hostPorts {
				pods = append(pods, once(index.HostPort(port))...)
			}
			return pods
		},
	}
}

// serviceLabels merges the selectors of the Services that select a pod.
func serviceLabels(w *plan.World, pod *corev1.Pod) (merged labels.Set) {
	stored := w.Index().Selecting(res.Services, pod.Namespace, pod.Labels)
	for _, service := range plan.DecodeAll[*corev1.Service](w, slices.Values(stored)) {
		if labels.ValidatedSetSelector(service.Spec.Selector).Matches(labels.Set(pod.Labels)) {
			merged = labels.Merge(merged, service.Spec.Selector)
		}
	}
	return merged
}

// namespaceLabels returns the labels of each namespace.
func namespaceLabels(w *plan.World) map[string]labels.Set {
	all := map[string]labels.Set{}
	for _, ns := range plan.DecodeAll[*corev1.Namespace](w, w.View.List(res.Namespaces, "")) {
		all[ns.Name] = ns.Labels
	}
	return all
}

// budgets returns what the scheduler has to know of the PodDisruptionBudgets.
func budgets(w *plan.World) (out []scheduler.Budget) {
	for _, b := range plan.DecodeAll[*policyv1.PodDisruptionBudget](w, w.View.List(res.DisruptionBudgets, "")) {
		selector, err := metav1.LabelSelectorAsSelector(b.Spec.Selector)
		if err != nil {
			w.Err = plan.ObjectError(b, err)
			return nil
		}
		allowed := b.Status.DisruptionsAllowed
		if b.Status.ObservedGeneration < b.Generation {
			allowed = 0 // its status is stale
		}
		out = append(out, scheduler.Budget{Namespace: b.Namespace, Selector: selector, Allowed: allowed})
	}
	return out
}
