package controllers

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
)

// testCronJob starts a Job each minute.
func testCronJob(policy batchv1.ConcurrencyPolicy) *batchv1.CronJob {
	return &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "tick"}, Spec: batchv1.CronJobSpec{
		Schedule: "* * * * *", ConcurrencyPolicy: policy, JobTemplate: batchv1.JobTemplateSpec{Spec: testJob("tick", sized(1, 1)).Spec}}}
}

// jobs are the Jobs of the test's namespace by name; true for those that run.
func (c *testCluster) jobs() map[string]bool {
	jobs := map[string]bool{}
	for _, j := range all[*batchv1.Job](c, resJobs, "default") {
		jobs[j.Name] = reason(j, batchv1.JobComplete)+reason(j, batchv1.JobFailed) == ""
	}
	return jobs
}

// reasons lists the reasons of all events.
func (c *testCluster) reasons() []string {
	var reasons []string
	for _, e := range all[*corev1.Event](c, resEvents, "default") {
		reasons = append(reasons, e.Reason)
	}
	return reasons
}

// everyMinute lets n minutes pass, and settles the planners in order after each.
func (c *testCluster) everyMinute(n int, planners ...plannerFunc) {
	for range n {
		time.Sleep(time.Minute)
		for _, planner := range planners {
			c.settle(planner)
		}
	}
}

// minutes lets time pass. Both controllers run once a minute.
func (c *testCluster) minutes(n int) { c.everyMinute(n, planCronJobs, planJobs, planCronJobs) }

func (c *testCluster) running() int {
	n := 0
	for _, runs := range c.jobs() {
		if runs {
			n++
		}
	}
	return n
}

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
			bubble(t, func(t *testing.T, c *testCluster) {
				made := map[string]bool{}
				cron := testCronJob(test.policy)
				cron.Spec.Suspend = &test.suspend
				cron = create(c, cron)
				for range 5 {
					c.minutes(1)
					for name := range c.jobs() {
						made[name] = true
					}
				}
				if n := len(read(c, cron).Status.Active); c.running() != test.active || n != test.active || len(made) != test.made {
					t.Errorf("%d run, the status names %d, and there were %d; want %d and %d", c.running(), n, len(made), test.active, test.made)
				}
			})
		})
	}
}

func TestCronJobKeepsTheLastJobs(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		cron := create(c, testCronJob(""))
		for i := range int32(10) {
			c.minutes(1)
			for _, j := range all[*batchv1.Job](c, resJobs, "default") {
				if c.jobs()[j.Name] {
					edit(c, j, func(j *batchv1.Job) {
						kind := []batchv1.JobConditionType{batchv1.JobComplete, batchv1.JobFailed}[i%2]
						j.Status.Conditions = []batchv1.JobCondition{{Type: kind, Status: corev1.ConditionTrue, Reason: "test"}}
						j.Status.CompletionTime = ptr.To(metav1.Now())
					})
				}
			}
		}
		c.settle(planCronJobs)
		cron = read(c, cron)
		if n := len(c.jobs()); n != 4 || len(cron.Status.Active) != 0 || cron.Status.LastSuccessfulTime == nil {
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
			bubble(t, func(t *testing.T, c *testCluster) {
				cron := testCronJob("")
				cron.Spec.Schedule, cron.Spec.StartingDeadlineSeconds = test.schedule, test.deadline
				create(c, cron)
				time.Sleep(test.pause)
				c.settle(planCronJobs)
				if n := len(c.jobs()); n != test.jobs || !slices.Contains(c.reasons(), test.event) {
					t.Errorf("%d Jobs, events %v", n, c.reasons())
				}
			})
		})
	}
}

// TestClockThatWasAhead: the clock has jumped a year ahead, and back. Runs go on, and
// a time that had its Job gets no second one.
func TestClockThatWasAhead(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		cron := create(c, testCronJob(""))
		c.minutes(2)
		before := len(c.jobs())
		edit(c, cron, func(cron *batchv1.CronJob) {
			cron.Status.LastScheduleTime = ptr.To(metav1.NewTime(time.Now().AddDate(1, 0, 0)))
		})
		c.settle(planCronJobs)
		if n := len(c.jobs()); n != before {
			t.Errorf("%d Jobs at once, were %d", n, before)
		}
		c.minutes(2)
		if n := len(c.jobs()); n != before+2 {
			t.Errorf("%d Jobs after two minutes, were %d", n, before)
		}
		last := read(c, cron).Status.LastScheduleTime.Time
		edit(c, cron, func(cron *batchv1.CronJob) {
			cron.Status.LastScheduleTime = ptr.To(metav1.NewTime(last.Add(-90 * time.Second))) // as if nobody had noted the last one
		})
		c.settle(planCronJobs)
		if n := len(c.jobs()); n != before+2 || !read(c, cron).Status.LastScheduleTime.Time.Equal(last) {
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
			bubble(t, func(t *testing.T, c *testCluster) {
				time.Sleep(30 * time.Second)
				create(c, testCronJob(""))
				c.minutes(3)
				c.skew = jump
				c.settle(planCronJobs)
				c.minutes(3)
				times := map[string]bool{}
				for _, job := range all[*batchv1.Job](c, resJobs, "default") {
					times[job.Annotations[batchv1.CronJobScheduledTimestampAnnotation]] = true
				}
				if n := len(c.jobs()); n != jobs || len(times) != n {
					t.Errorf("%d Jobs at %d times, want %d", n, len(times), jobs)
				}
			})
		})
	}
}

// TestCronJobOverManyLeaders: each minute has its one Job, however often the leader changes
// just then.
func TestCronJobOverManyLeaders(t *testing.T) {
	live(t, func(t *testing.T, c *testCluster, _ map[string]chan struct{}) {
		const minutes = 5
		cron := testCronJob("")
		cron.Spec.SuccessfulJobsHistoryLimit = ptr.To[int32](2 * minutes)
		create(c, cron)
		term := uint64(2)
		for end := time.Now().Add(minutes * time.Minute); time.Now().Before(end); term++ {
			c.lead(term, term%3 != 0)
			time.Sleep(time.Duration(c.random.IntN(800)) * time.Millisecond)
		}
		c.lead(term, true)
		c.until(30*time.Second, "all Jobs complete", func() bool { return len(c.jobs()) >= minutes && c.running() == 0 })
		if n := len(c.jobs()); n != minutes {
			t.Errorf("%d Jobs in %d minutes: %v", n, minutes, c.jobs())
		}
		if n := len(c.pods("default")); n != minutes {
			t.Errorf("%d pods for %d Jobs", n, minutes)
		}
	})
}

// TestReplayedRunStartsNothing applies the command of a run again.
func TestReplayedRunStartsNothing(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		create(c, testCronJob(""))
		time.Sleep(time.Minute)
		p, err := planCronJobs(c.world())
		if err != nil {
			t.Fatal(err)
		}
		for _, cmd := range p.commands() {
			again := &change{pre: cmd.Pre, ops: cmd.Ops}
			c.must(again)
			if c.apply(again) {
				t.Error("the run was applied twice")
			}
		}
		if n := len(c.jobs()); n != 1 {
			t.Errorf("%d Jobs", n)
		}
	})
}

func TestJobNamesTellTheirTime(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		cron := testCronJob("")
		cron.Spec.TimeZone = ptr.To("Asia/Tokyo")
		cron.Spec.JobTemplate.Labels = map[string]string{"team": "blue"}
		create(c, cron)
		time.Sleep(100 * time.Second)
		c.settle(planCronJobs)
		j := all[*batchv1.Job](c, resJobs, "default")[0]
		at := time.Now().Truncate(time.Minute)
		if j.Name != fmt.Sprintf("tick-%d", at.Unix()/60) || j.Labels["team"] != "blue" || !strings.HasSuffix(j.Annotations[batchv1.CronJobScheduledTimestampAnnotation], "+09:00") {
			t.Errorf("name %s, labels %v, annotations %v", j.Name, j.Labels, j.Annotations)
		}
	})
}
