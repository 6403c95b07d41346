package plan_test

import (
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/cronjob"
	"github.com/shepherd-project/shepherd/controllers/internal/daemonset"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/job"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/statefulset"
)

// Anybody can write the UID of somebody else's workload into an owner reference. In another
// namespace that neither counts as one of its pods nor keeps it from having its own.
func TestStrangersDoNotCount(t *testing.T) {
	for name, test := range map[string]struct {
		owner   plan.Object
		planner plan.Func
	}{
		"ReplicaSet":  {plantest.ReplicaSet("web", 1), deployment.Plan},
		"StatefulSet": {plantest.StatefulSet("web", 1), statefulset.Plan},
		"DaemonSet":   {plantest.DaemonSet("web"), daemonset.Plan},
		"Job":         {plantest.Job("web", plantest.JobSpec(1, 1)), job.Plan},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				plantest.Create(c, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "elsewhere"}})
				plantest.Edit(c, plantest.Create(c, plantest.Node("n1")), plantest.AsReady)
				owner := plantest.Create(c, test.owner)
				forged := plantest.Pod("web-0", map[string]string{"app": "web"})
				forged.Namespace, forged.Spec.NodeName = "elsewhere", "n1"
				plan.SetController(forged, owner)
				forged = plantest.Create(c, forged)
				c.Settle(test.planner)
				if n := len(c.ActivePods("default")); n != 1 {
					t.Errorf("it has %d pods, want 1", n)
				}
				if now := plantest.Read(c, forged); now.ResourceVersion != forged.ResourceVersion {
					t.Errorf("the pod of another namespace was changed: %+v", now.ObjectMeta)
				}
			})
		})
	}
	t.Run("CronJob", func(t *testing.T) {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			plantest.Create(c, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "elsewhere"}})
			cron := plantest.Create(c, plantest.CronJob(batchv1.ForbidConcurrent))
			forged := plantest.Job("forged", plantest.JobSpec(1, 1))
			forged.Namespace = "elsewhere"
			plan.SetController(forged, cron)
			plantest.Create(c, forged)
			c.EveryMinute(1, cronjob.Plan, job.Plan, cronjob.Plan)
			if n := len(c.Jobs()); n != 1 {
				t.Errorf("it has started %d Jobs, want 1", n)
			}
		})
	})
}
