package statefulset

import (
	"fmt"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

func TestRecreate(t *testing.T) {
	for policy, first := range map[appsv1.PodManagementPolicyType]string{
		appsv1.OrderedReadyPodManagement: "db-0:v2",
		appsv1.ParallelPodManagement:     "db-0:v2 db-1:v2",
	} {
		t.Run(string(policy), func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				c.ReadyNodes("a")
				set := plantest.StatefulSet("db", 3)
				set.Spec.PodManagementPolicy = policy
				set.Spec.UpdateStrategy = appsv1.StatefulSetUpdateStrategy{Type: appsv1.RecreateStatefulSetStrategyType}
				set = plantest.Create(c, set)
				wantProgress := func(want string) {
					t.Helper()
					got := ""
					for _, condition := range plantest.Read(c, set).Status.Conditions {
						got += fmt.Sprint(condition.Type, " ", condition.Status, " ", condition.Reason)
					}
					if got != want {
						t.Errorf("the conditions are %q, want %q", got, want)
					}
				}
				c.Work(Plan, scheduling.NewPlanner)
				wantNames(c, "at first", "db-0:v1 db-1:v1 db-2:v1")
				wantProgress("")

				c.SetReady("db-0", corev1.ConditionFalse) // it delays nothing
				plantest.Edit(c, set, plantest.WithSetImage("v2"))
				plantest.Edit(c, set, plantest.WithSetReplicas(2))
				c.Settle(Plan)
				if n := len(c.ActivePods("default")); n != 0 {
					t.Fatalf("%d pods are not being deleted", n)
				}
				wantProgress("Progressing True RecreateInProgress")
				c.MustApply((&plan.Change{}).Remove(plantest.Read(c, plantest.Pod("db-0", nil))))
				c.MustApply((&plan.Change{}).Remove(plantest.Read(c, plantest.Pod("db-1", nil))))
				c.Settle(Plan)
				wantNames(c, "the surplus pod still runs", "db-2:v1")

				c.StopTerminating()
				c.Settle(Plan)
				wantNames(c, "all old pods are gone", first)
				wantProgress("Progressing True RecreateInProgress")
				c.Work(Plan, scheduling.NewPlanner)
				wantNames(c, "at last", "db-0:v2 db-1:v2")
				wantProgress("Progressing False RecreateCompleted")

				plantest.Edit(c, set, func(s *appsv1.StatefulSet) { s.Spec.UpdateStrategy.Type = appsv1.OnDeleteStatefulSetStrategyType })
				c.Settle(Plan)
				wantProgress("")
			})
		})
	}
}
