package cronjob

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/job"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// minutes lets time pass. Both controllers run once a minute.
func minutes(c *plantest.Cluster, n int) { c.EveryMinute(n, Plan, job.Plan, Plan) }

// TestCronJobConformance: Jobs that never end, over five minutes.
func TestCronJobConformance(t *testing.T) {
	for _, test := range []struct {
		name         string
		policy       batchv1.ConcurrencyPolicy
		suspend      bool
		active, made int
	}{
		{"cronjob-suspend", batchv1.AllowConcurrent, true, 0, 0},
		{"cronjob-forbid-concurrent", batchv1.ForbidConcurrent, false, 1, 1},
		{"cronjob-replace-concurrent", batchv1.ReplaceConcurrent, false, 1, 5},
		{"cronjob-allow-concurrent", batchv1.AllowConcurrent, false, 5, 5},
	} {
		t.Run(test.name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				made := map[string]bool{}
				cron := plantest.CronJob(test.policy)
				cron.Spec.Suspend = &test.suspend
				cron = plantest.Create(c, cron)
				for range 5 {
					minutes(c, 1)
					for name := range c.Jobs() {
						made[name] = true
					}
				}
				if n := len(plantest.Read(c, cron).Status.Active); c.RunningJobs() != test.active || n != test.active || len(made) != test.made {
					t.Errorf("%d run, the status names %d, and there were %d; want %d and %d", c.RunningJobs(), n, len(made), test.active, test.made)
				}
			})
		})
	}
}

func TestCronJobKeepsTheLastJobs(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		cron := plantest.Create(c, plantest.CronJob(""))
		for i := range int32(10) {
			minutes(c, 1)
			for _, j := range plantest.All[*batchv1.Job](c, res.Jobs, "default") {
				if c.Jobs()[j.Name] {
					plantest.Edit(c, j, func(j *batchv1.Job) {
						kind := []batchv1.JobConditionType{batchv1.JobComplete, batchv1.JobFailed}[i%2]
						j.Status.Conditions = []batchv1.JobCondition{{Type: kind, Status: corev1.ConditionTrue, Reason: "test"}}
						j.Status.CompletionTime = ptr.To(metav1.Now())
					})
				}
			}
		}
		c.Settle(Plan)
		cron = plantest.Read(c, cron)
		if n := len(c.Jobs()); n != 4 || len(cron.Status.Active) != 0 || cron.Status.LastSuccessfulTime == nil {
			t.Errorf("%d Jobs are left, want 3 that succeeded and 1 that failed; status %+v", n, cron.Status)
		}
	})
}

// TestMissedRuns: after a pause, only the last run that was missed is made up for, if it is
// not too late.
func TestMissedRuns(t *testing.T) {
	for _, test := range []struct {
		name     string
		schedule string
		deadline *int64
		pause    time.Duration
		jobs     int
		event    string
	}{
		{"a few", "*/10 * * * *", nil, 65 * time.Minute, 1, "SuccessfulCreate"},
		{"more than a hundred", "* * * * *", nil, 5 * time.Hour, 1, "TooManyMissedTimes"},
		{"for ten years", "* * * * *", nil, 10 * 365 * 24 * time.Hour, 1, "TooManyMissedTimes"},
		{"too late", "@daily", ptr.To[int64](60), 25 * time.Hour, 0, "MissSchedule"},
		{"just in time", "@daily", ptr.To[int64](7200), 25 * time.Hour, 1, "SuccessfulCreate"},
	} {
		t.Run(test.name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				cron := plantest.CronJob("")
				cron.Spec.Schedule, cron.Spec.StartingDeadlineSeconds = test.schedule, test.deadline
				plantest.Create(c, cron)
				time.Sleep(test.pause)
				c.Settle(Plan)
				if n := len(c.Jobs()); n != test.jobs || !slices.Contains(c.EventReasons(), test.event) {
					t.Errorf("%d Jobs, events %v", n, c.EventReasons())
				}
			})
		})
	}
}

// TestClockThatWasAhead: the clock has jumped a year ahead, and back. Runs go on, and
// a time that had its Job gets no second one.
func TestClockThatWasAhead(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		cron := plantest.Create(c, plantest.CronJob(""))
		minutes(c, 2)
		before := len(c.Jobs())
		plantest.Edit(c, cron, func(cron *batchv1.CronJob) {
			cron.Status.LastScheduleTime = ptr.To(metav1.NewTime(time.Now().AddDate(1, 0, 0)))
		})
		c.Settle(Plan)
		if n := len(c.Jobs()); n != before {
			t.Errorf("%d Jobs at once, were %d", n, before)
		}
		minutes(c, 2)
		if n := len(c.Jobs()); n != before+2 {
			t.Errorf("%d Jobs after two minutes, were %d", n, before)
		}
		last := plantest.Read(c, cron).Status.LastScheduleTime.Time
		plantest.Edit(c, cron, func(cron *batchv1.CronJob) {
			cron.Status.LastScheduleTime = ptr.To(metav1.NewTime(last.Add(-90 * time.Second))) // as if nobody had noted the last one
		})
		c.Settle(Plan)
		if n := len(c.Jobs()); n != before+2 || !plantest.Read(c, cron).Status.LastScheduleTime.Time.Equal(last) {
			t.Errorf("%d Jobs after a time came again, were %d", n, before+2)
		}
	})
}

// TestClockJumps: the clock jumps half a minute past the third run. A run that is skipped is made
// up for, and one whose time comes again is not repeated.
func TestClockJumps(t *testing.T) {
	for jump, jobs := range map[time.Duration]int{
		90 * time.Second: 3 + 1 + 3, 10 * time.Second: 3 + 3, -10 * time.Second: 3 + 3, -90 * time.Second: 3 + 2, -time.Hour: 3 + 3,
	} {
		t.Run(jump.String(), func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				time.Sleep(30 * time.Second)
				plantest.Create(c, plantest.CronJob(""))
				minutes(c, 3)
				c.Skew = jump
				c.Settle(Plan)
				minutes(c, 3)
				times := map[string]bool{}
				for _, job := range plantest.All[*batchv1.Job](c, res.Jobs, "default") {
					times[job.Annotations[batchv1.CronJobScheduledTimestampAnnotation]] = true
				}
				if n := len(c.Jobs()); n != jobs || len(times) != n {
					t.Errorf("%d Jobs at %d times, want %d", n, len(times), jobs)
				}
			})
		})
	}
}

// TestReplayedRunStartsNothing applies the command of a run again.
func TestReplayedRunStartsNothing(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.CronJob(""))
		time.Sleep(time.Minute)
		p, err := Plan(c.World())
		if err != nil {
			t.Fatal(err)
		}
		for _, cmd := range plantest.Commands(p) {
			again := &plan.Change{Pre: cmd.Pre, Ops: cmd.Ops}
			c.MustApply(again)
			if c.Apply(again) {
				t.Error("the run was applied twice")
			}
		}
		if n := len(c.Jobs()); n != 1 {
			t.Errorf("%d Jobs", n)
		}
	})
}

func TestJobNamesTellTheirTime(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		cron := plantest.CronJob("")
		cron.Spec.TimeZone = ptr.To("Asia/Tokyo")
		cron.Spec.JobTemplate.Labels = map[string]string{"team": "blue"}
		plantest.Create(c, cron)
		time.Sleep(100 * time.Second)
		c.Settle(Plan)
		j := plantest.All[*batchv1.Job](c, res.Jobs, "default")[0]
		at := time.Now().Truncate(time.Minute)
		if j.Name != fmt.Sprintf("tick-%d", at.Unix()/60) || j.Labels["team"] != "blue" || !strings.HasSuffix(j.Annotations[batchv1.CronJobScheduledTimestampAnnotation], "+09:00") {
			t.Errorf("name %s, labels %v, annotations %v", j.Name, j.Labels, j.Annotations)
		}
	})
}

func TestNewScheduleHasNoMissedRuns(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) { // it starts at midnight
		cron := plantest.CronJob("")
		cron.Spec.Schedule = "0 12 * * *"
		plantest.Create(c, cron)
		time.Sleep(9 * time.Hour)
		plantest.Edit(c, cron, func(cron *batchv1.CronJob) {
			old := cron.DeepCopy()
			cron.Spec.Schedule = "0 3 * * *"
			resource.RecordScheduleChange(cron, old, time.Now())
		})
		c.Settle(Plan)
		if len(c.Jobs()) != 0 || len(c.EventReasons()) != 0 {
			t.Errorf("at 09:00: Jobs %v, events %v", c.Jobs(), c.EventReasons())
		}
		time.Sleep(19 * time.Hour)
		c.Settle(Plan)
		if len(c.Jobs()) != 1 {
			t.Errorf("at 04:00 on the next day: Jobs %v", c.Jobs())
		}
	})
}

func TestReplaceSparesManualRuns(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		cron := plantest.Create(c, plantest.CronJob(batchv1.ReplaceConcurrent))
		manual := plantest.Job(cron.Name+"-1", plantest.JobSpec(1, 1))
		plan.SetController(manual, cron)
		manual = plantest.Create(c, manual)
		minutes(c, 3)
		if !c.Exists(manual) || c.RunningJobs() != 2 {
			t.Errorf("the Jobs are %v; want the manual one and the last scheduled one", c.Jobs())
		}
	})
}

func TestForbidWaitsForAJobThatIsBeingDeleted(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.CronJob(batchv1.ForbidConcurrent))
		minutes(c, 1)
		plantest.Remove(c, plantest.All[*batchv1.Job](c, res.Jobs, "default")[0], metav1.FinalizerDeleteDependents)
		minutes(c, 1)
		if len(c.Jobs()) != 1 {
			t.Errorf("the Jobs are %v, although the pod of the first one runs", c.Jobs())
		}
	})
}
