package apiservice

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func TestAPIServiceConditions(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		probed := probeResults{}
		planner := func() plan.Func { return plantest.Gathering(probed, (&controller{}).plan) }
		named := func(name string) *apiregistrationv1.APIService {
			version, group, _ := strings.Cut(name, ".")
			return &apiregistrationv1.APIService{ObjectMeta: metav1.ObjectMeta{Name: name},
				Spec: apiregistrationv1.APIServiceSpec{Group: group, Version: version, GroupPriorityMinimum: 1, VersionPriority: 1}}
		}
		remote, stale := named("v1.example.com"), named("v1.gone.example.com")
		remote.Spec.Service, stale.Labels = &apiregistrationv1.ServiceReference{Namespace: "default", Name: "api"}, map[string]string{labelAutoManaged: "true"}
		remote, stale = plantest.Create(c, remote), plantest.Create(c, stale)
		c.SettleNew(planner)
		if !c.Exists(named("v1.apps")) || !c.Exists(named("v1.")) || c.Exists(named("v1beta1.metrics.k8s.io")) || c.Exists(stale) {
			t.Error("wrong set of local APIServices")
		}
		if got := plantest.Read(c, remote).Status.Conditions; len(got) > 0 {
			t.Errorf("a condition without a probe: %v", got)
		}
		for _, status := range []apiregistrationv1.ConditionStatus{"True", "False", "True"} {
			probed[remote.UID] = apiregistrationv1.APIServiceCondition{Type: apiregistrationv1.Available, Status: status}
			c.SettleNew(planner)
			if got := plantest.Read(c, remote).Status.Conditions; len(got) != 1 || got[0].Status != status {
				t.Errorf("%v, want %s", got, status)
			}
		}
	})
}
