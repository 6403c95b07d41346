package flowschema

import (
	"testing"

	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func TestFlowSchemaDangles(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		s := &flowcontrolv1.FlowSchema{ObjectMeta: metav1.ObjectMeta{Name: "a"}}
		s.Spec.PriorityLevelConfiguration.Name = "first"
		s = plantest.Create(c, s)
		for level, want := range map[string]flowcontrolv1.ConditionStatus{"missing": "True", "workload-low": "False"} {
			plantest.Edit(c, plantest.Read(c, s), func(s *flowcontrolv1.FlowSchema) { s.Spec.PriorityLevelConfiguration.Name = level })
			c.Settle(Plan)
			if got := plantest.Read(c, s).Status.Conditions; len(got) != 1 || got[0].Status != want {
				t.Errorf("%s: %v", level, got)
			}
		}
	})
}
