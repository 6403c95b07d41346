package deployment

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

func TestTerminatingReplicas(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("a")
		d := plantest.Create(c, plantest.Deployment("web", 3))
		want := func(n int32) {
			t.Helper()
			c.Settle(Plan)
			ofSet := plantest.All[*appsv1.ReplicaSet](c, res.ReplicaSets, "default")[0].Status.TerminatingReplicas
			own := plantest.Read(c, d).Status.TerminatingReplicas
			if ptr.Deref(own, -1) != n || ptr.Deref(ofSet, -1) != n {
				t.Errorf("the Deployment has %d and its ReplicaSet %d, want %d", ptr.Deref(own, -1), ptr.Deref(ofSet, -1), n)
			}
		}
		c.Work(Plan, scheduling.NewPlanner)
		want(0)
		plantest.Edit(c, d, plantest.WithReplicas(1))
		want(2)
		c.StopTerminating()
		want(0)
	})
}
