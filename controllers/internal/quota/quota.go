// Package quota lowers the usage of ResourceQuotas after deletions. Admission raises it.
package quota

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"

	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// Controller returns the ResourceQuota controller.
func Controller(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:    "quota",
		Period:  c.ReplicationPeriod,
		Kicks:   kicks,
		Affects: affects,
		Sweeps:  []string{res.Quotas},
		Plan:    Plan,
	}
}

// Plan recounts the usage of ResourceQuotas.
func Plan(w *plan.World) (*plan.Plan, error) {
	p := &plan.Plan{}
	for q := range plan.Each[*corev1.ResourceQuota](w, p, res.Quotas) {
		counted := w.Index().CountQuota(q, w.Now)
		if !apiequality.Semantic.DeepEqual(q.Status, counted.Status) {
			p.Add((&plan.Change{}).Update(q, counted))
		}
		// A terminating pod stops counting when it is overdue, and no event says so.
		if deadline, found := w.Index().NextQuotaDeadline(q.Namespace, w.Now); found {
			p.RequeueAfter(deadline.Add(time.Nanosecond).Sub(w.Now)) // Sub saturates, so it comes last
		}
	}
	return p, w.Err
}

func affects(i *plan.Impact) {
	if i.Key.Namespace != "" && i.Any(res.Quotas) {
		i.AddAll(i.View.List(res.Quotas, i.Key.Namespace))
	}
}

// kicks selects the changes that can lower usage. Others wait for the tick.
func kicks(e fsm.Event) bool {
	switch e.Object.Key.Resource {
	case res.Quotas, res.Pods, res.Services, res.Claims:
		return true
	}
	return e.Deleted
}
