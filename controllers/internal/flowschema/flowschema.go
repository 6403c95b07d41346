// Package flowschema keeps the Dangling condition of FlowSchemas.
package flowschema

import (
	"fmt"
	"slices"

	flowcontrolv1 "k8s.io/api/flowcontrol/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// Controller returns the FlowSchema status controller.
func Controller(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:   "flow schemas",
		Period: c.NamespacePeriod,
		Kinds:  []string{res.FlowSchemas, res.PriorityLevels},
		Plan:   Plan,
	}
}

// Plan says in each FlowSchema's status whether it is in effect, and in which flow.
func Plan(w *plan.World) (*plan.Plan, error) {
	p := &plan.Plan{}
	for s := range plan.Each[*flowcontrolv1.FlowSchema](w, p, res.FlowSchemas) {
		flow, err := resource.FlowOf(w.Decoder, w.View, s)
		if err != nil {
			return nil, err
		}
		wanted := flowcontrolv1.FlowSchemaCondition{
			Type: flowcontrolv1.FlowSchemaConditionDangling, Status: flowcontrolv1.ConditionFalse, LastTransitionTime: w.Timestamp(),
			Reason: "Found", Message: fmt.Sprintf("matching requests join the flow %q", flow),
		}
		if flow == "" {
			wanted.Status, wanted.Reason = flowcontrolv1.ConditionTrue, "NotFound"
			wanted.Message = fmt.Sprintf("PriorityLevelConfiguration %q does not exist, so this schema has no effect", s.Spec.PriorityLevelConfiguration.Name)
		}
		updated := s.DeepCopy()
		conditions := updated.Status.Conditions
		if i := slices.IndexFunc(conditions, func(c flowcontrolv1.FlowSchemaCondition) bool { return c.Type == wanted.Type }); i < 0 {
			updated.Status.Conditions = append(conditions, wanted)
		} else {
			if conditions[i].Status == wanted.Status {
				wanted.LastTransitionTime = conditions[i].LastTransitionTime
			}
			conditions[i] = wanted
		}
		p.Add((&plan.Change{}).UpdateIfChanged(s, updated))
	}
	return p, w.Err
}
