package controllers

import (
	"fmt"
	"slices"

	flowcontrolv1 "k8s.io/api/flowcontrol/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

const (
	resFlowSchemas    = "flowschemas.flowcontrol.apiserver.k8s.io"
	resPriorityLevels = "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io"
)

// flowSchemaController returns the FlowSchema status controller.
func flowSchemaController(c *Config) controller {
	return controller{
		name:   "flow schemas",
		period: c.NamespacePeriod,
		kinds:  []string{resFlowSchemas, resPriorityLevels},
		plan:   planFlowSchemas,
	}
}

// planFlowSchemas says in each FlowSchema's status whether it is in effect, and in which flow.
func planFlowSchemas(w *world) (*plan, error) {
	p := &plan{}
	for s := range each[*flowcontrolv1.FlowSchema](w, p, resFlowSchemas) {
		flow, err := resource.FlowOf(w.decoder, w.view, s)
		if err != nil {
			return nil, err
		}
		wanted := flowcontrolv1.FlowSchemaCondition{
			Type: flowcontrolv1.FlowSchemaConditionDangling, Status: flowcontrolv1.ConditionFalse, LastTransitionTime: w.stamp(),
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
		p.add((&change{}).updateIfNew(s, updated))
	}
	return p, w.err
}
