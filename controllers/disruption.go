package controllers

import (
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
)

// disruptionController returns the PodDisruptionBudget controller.
func disruptionController(c *Config) controller {
	return controller{
		name:    "disruption",
		period:  c.ReplicationPeriod,
		kinds:   []string{resDisruptionBudgets, resPods, resDeployments, resReplicaSets, resStatefulSets, resReplicationControllers},
		custom:  true,
		affects: affectsDisruptionBudgets,
		sweeps:  []string{resDisruptionBudgets},
		plan:    planDisruptionBudgets,
	}
}

// planDisruptionBudgets writes into each PodDisruptionBudget how many of its pods are
// healthy, and how many may be disrupted. Evictions count for themselves, so they are right
// also while this is late.
func planDisruptionBudgets(w *world) (*plan, error) {
	p := &plan{}
	for b := range each[*policyv1.PodDisruptionBudget](w, p, resDisruptionBudgets) {
		w.reads += int(b.Status.CurrentHealthy)
		counted, err := w.index().CountBudget(w.decoder, b, nil, w.stamp())
		if err != nil {
			p.problem(describe(b, err))
			continue
		}
		if !apiequality.Semantic.DeepEqual(b.Status, counted.Status) {
			p.add((&change{}).update(b, counted))
		}
	}
	return p, w.err
}

func affectsDisruptionBudgets(i *impact) {
	switch i.key.Resource {
	case resDisruptionBudgets:
		i.add(i.key)
	case resPods:
		for _, pod := range versions[*corev1.Pod](i) {
			i.addSelecting(resDisruptionBudgets, pod)
		}
	default: // an owner, whose replicas are the pods that a budget expects
		if i.index().Count(index.OwnedBy(i.Object.UID), 1) == 0 {
			return
		}
		o := versions[object](i)
		if len(o) < 2 || o[0].GetGeneration() != o[1].GetGeneration() || !apiequality.Semantic.DeepEqual(controllerOf(o[0]), controllerOf(o[1])) {
			i.addBudgetsBelow(i.Object.UID, map[string]bool{})
		}
	}
}

// addBudgetsBelow adds the budgets of the pods that an object owns, directly or not.
func (i *impact) addBudgetsBelow(uid string, seen map[string]bool) {
	seen[uid] = true
	for stored := range i.index().Find(index.OwnedBy(uid)) {
		if stored.Key.Namespace != i.key.Namespace || seen[stored.UID] {
			continue
		}
		if stored.Key.Resource != resPods {
			i.addBudgetsBelow(stored.UID, seen)
		} else if pod, ok := decode[*corev1.Pod](i.world, stored); ok {
			i.addSelecting(resDisruptionBudgets, pod)
		}
	}
}

// budgets returns what the scheduler has to know of the PodDisruptionBudgets.
func (w *world) budgets() (out []scheduler.Budget) {
	for _, b := range decodeAll[*policyv1.PodDisruptionBudget](w, w.view.List(resDisruptionBudgets, "")) {
		selector, err := metav1.LabelSelectorAsSelector(b.Spec.Selector)
		if err != nil {
			w.err = describe(b, err)
			return nil
		}
		allowed := b.Status.DisruptionsAllowed
		if b.Status.ObservedGeneration < b.Generation {
			allowed = 0 // nobody has counted yet
		}
		out = append(out, scheduler.Budget{Namespace: b.Namespace, Selector: selector, Allowed: allowed})
	}
	return out
}

// spendBudgets adds to the deletion of these pods the new counts of their budgets. It fails
// at a budget that has changed since, by an eviction for example.
func (w *world) spendBudgets(c *change, victims []*corev1.Pod) {
	gone, done := map[types.UID]bool{}, map[types.UID]bool{}
	for _, pod := range victims {
		gone[pod.UID] = true
	}
	for _, pod := range victims {
		budgets, err := w.index().BudgetsOf(w.decoder, pod)
		if err != nil {
			c.fail(err)
			return
		}
		for _, b := range budgets[:min(len(budgets), resource.MaxBudgets)] {
			if done[b.UID] {
				continue
			}
			done[b.UID] = true
			counted, err := w.index().CountBudget(w.decoder, b, gone, w.stamp())
			if err != nil {
				c.fail(err)
				return
			}
			c.update(b, counted)
		}
	}
}
