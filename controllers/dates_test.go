package controllers

import (
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/fsm"
)

// stepTime moves the cluster time as the leader does.
func (c *testCluster) stepTime(by time.Duration) {
	c.t.Helper()
	from, view := time.Now().Add(c.skew), c.store.View()
	op := fsm.Op{Verb: fsm.Create, Key: fsm.StepsKey, UID: "steps", Data: view.Steps().With(fsm.Step{From: from, To: from.Add(by)}).Data()}
	if view.Get(fsm.StepsKey) != nil {
		op.Verb = fsm.Update
	}
	c.must((&change{}).op(op))
	c.skew, c.start = c.skew+by, c.start.Add(by)
}

func forEachStep(t *testing.T, test func(t *testing.T, by time.Duration)) {
	for _, by := range []time.Duration{200 * 24 * time.Hour, 2 * time.Hour, -2 * time.Hour, -200 * 24 * time.Hour} {
		t.Run(by.String(), func(t *testing.T) { test(t, by) })
	}
}

// TestStepsDoNotMoveEvictions: a lost node's pod goes after 100 s, wherever the step falls.
func TestStepsDoNotMoveEvictions(t *testing.T) {
	forEachStep(t, func(t *testing.T, by time.Duration) {
		for _, before := range []int{0, 20, 60} {
			withNodes(t, 3, func(o outageTest) {
				o.during(before, "w1", "w2")
				o.stepTime(by)
				o.during(95-before, "w1", "w2")
				o.wantPods(3)
				o.during(10, "w1", "w2")
				o.wantPods(2)
			})
		}
	})
}

func TestStepsDoNotMoveTolerations(t *testing.T) {
	forEachStep(t, func(t *testing.T, by time.Duration) {
		withNodes(t, 1, func(o outageTest) {
			edit(o.testCluster, testNode("w1"), func(n *corev1.Node) {
				n.Spec.Taints = []corev1.Taint{{Key: "drain", Effect: corev1.TaintEffectNoExecute}}
			})
			o.during(100, "w1")
			o.stepTime(by)
			o.during(195, "w1")
			o.wantPods(1)
			o.during(15, "w1")
			o.wantPods(0)
		}, corev1.Toleration{Key: "drain", Operator: corev1.TolerationOpExists, TolerationSeconds: ptr.To[int64](300)})
	})
}

func TestStepsDoNotMoveFencing(t *testing.T) {
	forEachStep(t, func(t *testing.T, by time.Duration) {
		onFencedNode(t, "120s", func(t *testing.T, c *testCluster, pod *corev1.Pod) {
			c.pass(40 * time.Second)
			c.stepTime(by)
			c.pass(97 * time.Second)
			if read(c, pod).UID != pod.UID {
				t.Fatal("replaced while it may still run")
			}
			c.pass(time.Second)
			if read(c, pod).UID == pod.UID {
				t.Error("not replaced")
			}
		})
	})
}

func TestStepsDoNotMoveJobDeadlines(t *testing.T) {
	forEachStep(t, func(t *testing.T, by time.Duration) {
		bubble(t, func(t *testing.T, c *testCluster) {
			job := testJob("work", sized(1, 1))
			job.Spec.ActiveDeadlineSeconds = ptr.To[int64](150)
			job = create(c, job)
			c.settle(planJobs)
			c.stepTime(by)
			if c.everyMinute(2, planJobs); len(c.activePods("default")) != 1 {
				t.Fatal("the pod was ended before the deadline")
			}
			if c.everyMinute(1, planJobs); reason(read(c, job), batchv1.JobFailureTarget) != batchv1.JobReasonDeadlineExceeded {
				t.Errorf("after the deadline: %+v", read(c, job).Status)
			}
		})
	})
}

func TestLeasesAndSchedulesFollowSteps(t *testing.T) {
	forEachStep(t, func(t *testing.T, by time.Duration) {
		bubble(t, func(t *testing.T, c *testCluster) {
			create(c, testNamespace(corev1.NamespaceNodeLease))
			edit(c, c.healthy("w1")[0], func(n *corev1.Node) { n.Status.NodeInfo.ContainerRuntimeVersion = "shepherd://1" })
			cron := create(c, testCronJob(""))
			c.minutes(1)
			c.hear("w1")
			c.settle(planNodes)
			c.stepTime(by)
			c.settle(planNodes)
			lease := read(c, &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Namespace: corev1.NamespaceNodeLease, Name: "w1"}})
			if off := time.Until(lease.Spec.RenewTime.Time) - by; off.Abs() > time.Second {
				t.Errorf("the lease is off by %v", off)
			}
			c.settle(planCronJobs)
			before := len(c.jobs())
			c.minutes(1)
			if off := time.Until(read(c, cron).Status.LastScheduleTime.Time) - by; len(c.jobs()) != before+1 || off.Abs() > time.Minute {
				t.Errorf("%d Jobs, were %d; the last run is off by %v", len(c.jobs()), before, off)
			}
		})
	})
}

// TestBootBehindRepeatsNoRun: the Job of the last run is gone, so its name prevents nothing.
func TestBootBehindRepeatsNoRun(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		cron := testCronJob("")
		cron.Spec.Schedule = "5 0 * * *"
		create(c, cron)
		c.minutes(6)
		jobs := all[*batchv1.Job](c, resJobs, "default")
		if len(jobs) != 1 {
			t.Fatalf("%d Jobs", len(jobs))
		}
		c.must((&change{}).remove(jobs[0]))
		for _, by := range []time.Duration{-2 * time.Hour, 2 * time.Hour} {
			c.stepTime(by)
			c.settle(planCronJobs)
		}
		if jobs := c.jobs(); len(jobs) != 0 {
			t.Errorf("run again: %v", jobs)
		}
	})
}

func TestStepsDoNotMoveAttacherWarnings(t *testing.T) {
	forEachStep(t, func(t *testing.T, by time.Duration) {
		withCSI(t, func(c *csiCluster) {
			c.disk("data", "data", corev1.ReadWriteMany)
			c.user("a", "data", "w1", "")
			c.work()
			time.Sleep(time.Second)
			c.stepTime(by)
			settle := func() { // unlike work, by the stepped time
				for _, r := range c.loops {
					c.settle(r.plan)
				}
			}
			settle()
			c.tells("FailedAttachVolume", 0, "")
			time.Sleep(attacherTimeout)
			settle()
			c.tells("FailedAttachVolume", 1, "has not responded")
		})
	})
}
