package cronjob

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

func TestJobsWaitForTheConfirmation(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		pods := func() int { return len(plantest.All[*corev1.Pod](c, res.Pods, "default")) }
		cron := plantest.Create(c, plantest.CronJob(""))
		plantest.Create(c, plantest.Job("saved", plantest.JobSpec(1, 1)))
		confirm := c.MarkRestoredFromBackup(time.Now())
		plantest.Create(c, plantest.Job("new", plantest.JobSpec(1, 1)))
		minutes(c, 3)
		if len(c.Jobs()) != 2 || pods() != 1 {
			t.Errorf("before the confirmation there are the Jobs %v and %d pods, want only the pod of the new Job", c.Jobs(), pods())
		}
		confirm()
		c.Settle(Plan)
		if since, skips := resource.SkippedSince(plantest.Read(c, cron)); len(c.Jobs()) != 2 || !skips || !since.Equal(cron.CreationTimestamp.Time) {
			t.Errorf("after the confirmation there are the Jobs %v, and the CronJob skips since %v", c.Jobs(), since)
		}
		minutes(c, 1)
		if _, skips := resource.SkippedSince(plantest.Read(c, cron)); len(c.Jobs()) != 3 || pods() != 3 || skips {
			t.Errorf("a minute later there are the Jobs %v and %d pods, and the mark is left: %v", c.Jobs(), pods(), skips)
		}
	})
}

func TestPromptConfirmationSkipsTheTimesBeforeTheRestore(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.CronJob(""))
		time.Sleep(time.Hour + time.Second)
		c.MarkRestoredFromBackup(time.Now())()
		c.Settle(Plan)
		if len(c.Jobs()) > 0 {
			t.Errorf("the CronJob has repeated a run: %v", c.Jobs())
		}
	})
}

// A recovery keeps the whole log, so no run is repeated.
func TestRecoveryHoldsNoJob(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.CronJob(""))
		c.MarkRestored()
		if minutes(c, 1); len(c.Jobs()) != 1 {
			t.Errorf("there are the Jobs %v, want one", c.Jobs())
		}
	})
}
