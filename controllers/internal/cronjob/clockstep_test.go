package cronjob

import (
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/nodelifecycle"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

func TestLeasesAndSchedulesFollowSteps(t *testing.T) {
	plantest.ForEachStep(t, func(t *testing.T, by time.Duration) {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			plantest.Create(c, plantest.Namespace(corev1.NamespaceNodeLease))
			plantest.Edit(c, c.ReadyNodes("w1")[0], func(n *corev1.Node) { n.Status.NodeInfo.ContainerRuntimeVersion = "shepherd://1" })
			cron := plantest.Create(c, plantest.CronJob(""))
			minutes(c, 1)
			c.Heartbeat("w1")
			c.Settle(nodelifecycle.Plan)
			c.StepTime(by)
			c.Settle(nodelifecycle.Plan)
			lease := plantest.Read(c, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: corev1.NamespaceNodeLease, Name: "w1"}})
			if off := time.Until(lease.Spec.RenewTime.Time) - by; off.Abs() > time.Second {
				t.Errorf("the lease is off by %v", off)
			}
			c.Settle(Plan)
			before := len(c.Jobs())
			minutes(c, 1)
			if off := time.Until(plantest.Read(c, cron).Status.LastScheduleTime.Time) - by; len(c.Jobs()) != before+1 || off.Abs() > time.Minute {
				t.Errorf("%d Jobs, were %d; the last run is off by %v", len(c.Jobs()), before, off)
			}
		})
	})
}

// TestBootBehindRepeatsNoRun: the Job of the last run is gone, so its name prevents nothing.
func TestBootBehindRepeatsNoRun(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		cron := plantest.CronJob("")
		cron.Spec.Schedule = "5 0 * * *"
		plantest.Create(c, cron)
		minutes(c, 6)
		jobs := plantest.All[*batchv1.Job](c, res.Jobs, "default")
		if len(jobs) != 1 {
			t.Fatalf("%d Jobs", len(jobs))
		}
		c.MustApply((&plan.Change{}).Remove(jobs[0]))
		for _, by := range []time.Duration{-2 * time.Hour, 2 * time.Hour} {
			c.StepTime(by)
			c.Settle(Plan)
		}
		if jobs := c.Jobs(); len(jobs) != 0 {
			t.Errorf("run again: %v", jobs)
		}
	})
}
