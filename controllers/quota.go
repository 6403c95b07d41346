package controllers

import (
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"

	"github.com/shepherd-project/shepherd/fsm"
)

// quotaController returns the ResourceQuota controller.
func quotaController(c *Config) controller {
	return controller{
		name:    "quota",
		period:  c.ReplicationPeriod,
		kicks:   kicksQuotas,
		affects: affectsQuotas,
		sweeps:  []string{resQuotas},
		plan:    planQuotas,
	}
}

// planQuotas lowers the counts of ResourceQuotas when something has been deleted. Whoever
// creates something raises them himself.
func planQuotas(w *world) (*plan, error) {
	p := &plan{}
	for q := range each[*corev1.ResourceQuota](w, p, resQuotas) {
		counted := w.index().CountQuota(q, w.now)
		if !apiequality.Semantic.DeepEqual(q.Status, counted.Status) {
			p.add((&change{}).update(q, counted))
		}
		// A terminating pod stops counting when it is overdue, and no event says so.
		if later := w.index().CountQuota(q, w.now.AddDate(1, 0, 0)); !apiequality.Semantic.DeepEqual(counted.Status, later.Status) {
			p.again(w.config.ReplicationPeriod)
		}
	}
	return p, w.err
}

func affectsQuotas(i *impact) {
	if i.key.Namespace != "" {
		i.addAll(i.view.List(resQuotas, i.key.Namespace))
	}
}

// kicksQuotas: other changes cannot lower a count, and wait for the tick.
func kicksQuotas(e fsm.Event) bool {
	switch e.Object.Key.Resource {
	case resQuotas, resPods, resServices, resClaims:
		return true
	}
	return e.Deleted
}
