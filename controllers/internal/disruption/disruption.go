// Package disruption counts the healthy pods of each PodDisruptionBudget.
package disruption

import (
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// Controller returns the PodDisruptionBudget controller.
func Controller(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:        "disruption",
		Period:      c.ReplicationPeriod,
		Kinds:       []string{res.DisruptionBudgets, res.Pods, res.Nodes, res.Deployments, res.ReplicaSets, res.StatefulSets, res.ReplicationControllers},
		CustomKinds: true,
		Affects:     affects,
		Sweeps:      []string{res.DisruptionBudgets},
		Plan:        Plan,
	}
}

// Plan updates the status of each PodDisruptionBudget. Evictions count the pods themselves, so they
// are correct even while that status is stale.
func Plan(w *plan.World) (*plan.Plan, error) {
	p := &plan.Plan{}
	for b := range plan.Each[*policyv1.PodDisruptionBudget](w, p, res.DisruptionBudgets) {
		w.Reads += int(b.Status.CurrentHealthy)
		counted, err := w.Index().CountBudget(w.Decoder, b, nil, w.Timestamp())
		if err != nil {
			p.AddProblem(plan.ObjectError(b, err))
			continue
		}
		for _, since := range counted.Status.DisruptedPods {
			p.RequeueAfter(min(since.Sub(w.Timestamp().Time), 0) + resource.DisruptionTimeout)
		}
		if !apiequality.Semantic.DeepEqual(b.Status, counted.Status) {
			p.Add((&plan.Change{}).Update(b, counted))
		}
	}
	return p, w.Err
}

func affects(i *plan.Impact) {
	if i.Key.Resource != res.DisruptionBudgets && !i.Any(res.DisruptionBudgets) {
		return
	}
	switch i.Key.Resource {
	case res.DisruptionBudgets:
		i.Add(i.Key)
	case res.Pods:
		for _, pod := range plan.Versions[*corev1.Pod](i) {
			i.AddSelecting(res.DisruptionBudgets, pod)
		}
	case res.Nodes:
		if nodeutil.VerdictChanged(plan.Versions[*corev1.Node](i)) {
			for _, pod := range plan.Find[*corev1.Pod](i.World, index.OnNode(i.Key.Name)) {
				i.AddSelecting(res.DisruptionBudgets, pod)
			}
		}
	default: // an owner, whose replicas are the pods that a budget expects
		if i.Index().Count(index.OwnedBy(i.Object.UID), 1) == 0 {
			return
		}
		o := plan.Versions[plan.Object](i)
		if len(o) < 2 || o[0].GetGeneration() != o[1].GetGeneration() || !apiequality.Semantic.DeepEqual(plan.ControllerOf(o[0]), plan.ControllerOf(o[1])) {
			addBudgetsBelow(i, i.Object.UID, map[string]bool{})
		}
	}
}

// addBudgetsBelow adds the budgets of the pods that an object owns, directly or not.
func addBudgetsBelow(i *plan.Impact, uid string, seen map[string]bool) {
	seen[uid] = true
	for stored := range i.Index().Find(index.OwnedBy(uid)) {
		if stored.Key.Namespace != i.Key.Namespace || seen[stored.UID] {
			continue
		}
		if stored.Key.Resource != res.Pods {
			addBudgetsBelow(i, stored.UID, seen)
		} else if pod, ok := plan.Decode[*corev1.Pod](i.World, stored); ok {
			i.AddSelecting(res.DisruptionBudgets, pod)
		}
	}
}
