package job

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/fsm"
)

// endAll ends the running pods, with an exit code for each by its index.
func endAll(c *plantest.Cluster, codeOf func(index string) int32) {
	c.T.Helper()
	for _, pod := range c.ActivePods("default") {
		if !c.EndPod(pod, codeOf(pod.Annotations[batchv1.JobCompletionIndexAnnotation])) {
			c.T.Fatalf("pod %s has changed", pod.Name)
		}
	}
}

func code(n int32) func(string) int32 { return func(string) int32 { return n } }

func indexes(c *plantest.Cluster) string {
	var all []string
	for _, pod := range c.ActivePods("default") {
		all = append(all, pod.Annotations[batchv1.JobCompletionIndexAnnotation])
	}
	slices.Sort(all)
	return strings.Join(all, ",")
}

func TestJobRunsUntilItIsComplete(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		j := plantest.Create(c, plantest.Job("sum", plantest.JobSpec(5, 2)))
		for done := int32(0); done < 5; done += 2 {
			c.Settle(Plan)
			j = plantest.Read(c, j)
			if want := min(2, 5-done); j.Status.Active != want || j.Status.Succeeded != done || len(c.ActivePods("default")) != int(want) {
				t.Fatalf("after %d: %+v", done, j.Status)
			}
			endAll(c, code(0))
		}
		c.Settle(Plan)
		j = plantest.Read(c, j)
		if s := j.Status; s.Succeeded != 5 || s.Active != 0 || s.Failed != 0 || s.CompletionTime == nil || s.StartTime == nil ||
			plantest.JobReason(j, batchv1.JobComplete) != batchv1.JobReasonCompletionsReached || plantest.JobReason(j, batchv1.JobSuccessCriteriaMet) == "" {
			t.Errorf("status %+v", s)
		}
		for _, pod := range c.Pods("default") {
			if uncounted(pod) {
				t.Errorf("pod %s still waits to be counted", pod.Name)
			}
		}
	})
}

// TestPodsAreCountedOnce: also those that somebody deletes as soon as they have finished.
func TestPodsAreCountedOnce(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		j := plantest.Create(c, plantest.Job("sum", plantest.JobSpec(4, 2)))
		for range 2 {
			c.Settle(Plan)
			endAll(c, code(0))
			for _, pod := range c.Pods("default") {
				plantest.Remove(c, pod)
			}
		}
		c.Settle(Plan)
		if j = plantest.Read(c, j); j.Status.Succeeded != 4 || plantest.JobReason(j, batchv1.JobComplete) == "" || len(c.Pods("default")) != 0 {
			t.Errorf("%d pods are left, status %+v", len(c.Pods("default")), j.Status)
		}
	})
}

// TestReplayedStepStartsNothing applies each command of a plan again, as if a leader had
// died before it heard of the result and its successor had the same in mind.
func TestReplayedStepStartsNothing(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		j := plantest.Create(c, plantest.Job("sum", plantest.JobSpec(9, 3)))
		for range 3 {
			p, err := plantest.Admitted(Plan, c.World())
			if err != nil {
				t.Fatal(err)
			}
			for _, cmd := range plantest.Commands(p) {
				again := &plan.Change{Pre: cmd.Pre, Ops: cmd.Ops}
				c.MustApply(again)
				if c.Apply(again) {
					t.Errorf("%d operations were applied twice", len(cmd.Ops))
				}
				c.Mu.Lock()
				if got := c.ApplyLocked(fsm.Command{Term: c.Term - 1, Pre: cmd.Pre, Ops: cmd.Ops}); got.Code != fsm.StaleTerm {
					t.Errorf("a deposed leader's command: %v", got.Code)
				}
				c.Mu.Unlock()
			}
			if n := len(c.ActivePods("default")); n != 3 {
				t.Fatalf("%d pods", n)
			}
			endAll(c, code(0))
		}
		c.Settle(Plan)
		if j = plantest.Read(c, j); j.Status.Succeeded != 9 || len(c.Pods("default")) != 9 {
			t.Errorf("%d pods for %d completions", len(c.Pods("default")), j.Status.Succeeded)
		}
	})
}

func TestJobGivesUp(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*batchv1.JobSpec)
		codes  func(string) int32
		failed int32
		reason string
	}{
		"backoffLimit":          {func(s *batchv1.JobSpec) { s.BackoffLimit = ptr.To[int32](1) }, code(1), 2, batchv1.JobReasonBackoffLimitExceeded},
		"activeDeadlineSeconds": {func(s *batchv1.JobSpec) { s.ActiveDeadlineSeconds = ptr.To[int64](50) }, code(1), 3, batchv1.JobReasonDeadlineExceeded},
		"job-fail-early-on-exit-code": {func(s *batchv1.JobSpec) {
			s.PodFailurePolicy = &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{{Action: batchv1.PodFailurePolicyActionFailJob,
				OnExitCodes: &batchv1.PodFailurePolicyOnExitCodesRequirement{Operator: batchv1.PodFailurePolicyOnExitCodesOpIn, Values: []int32{3, 42}}}}}
		}, code(42), 1, batchv1.JobReasonPodFailurePolicy},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, cluster *plantest.Cluster) {
				spec := plantest.JobSpec(1, 1)
				c.change(&spec)
				j := plantest.Create(cluster, plantest.Job("sum", spec))
				for range 100 {
					cluster.Settle(Plan)
					endAll(cluster, c.codes)
					time.Sleep(time.Second)
				}
				cluster.Settle(Plan)
				if j = plantest.Read(cluster, j); plantest.JobReason(j, batchv1.JobFailed) != c.reason || plantest.JobReason(j, batchv1.JobFailureTarget) != c.reason || j.Status.Failed != c.failed {
					t.Errorf("status %+v", j.Status)
				}
				cluster.WantEvents(c.reason, 1, "run: sheepctl postmortem job/sum -n "+j.Namespace)
			})
		})
	}
}

// TestRetriesPauseLonger: 10, 20 and 40 s after the failures.
func TestRetriesPauseLonger(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.Job("sum", plantest.JobSpec(1, 1)))
		c.Settle(Plan)
		for _, pause := range []time.Duration{10 * time.Second, 20 * time.Second, 40 * time.Second} {
			endAll(c, code(1))
			time.Sleep(pause - 2*time.Second)
			c.Settle(Plan)
			if n := len(c.ActivePods("default")); n != 0 {
				t.Errorf("a new pod came before %s", pause)
			}
			time.Sleep(2 * time.Second)
			c.Settle(Plan)
			if n := len(c.ActivePods("default")); n != 1 {
				t.Fatalf("%d pods after %s", n, pause)
			}
		}
	})
}

func TestIndexedJob(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		j := plantest.Create(c, plantest.Job("sum", plantest.IndexedJobSpec(4, 3)))
		c.Settle(Plan)
		if got := indexes(c); got != "0,1,2" {
			t.Fatalf("indexes %s run", got)
		}
		pod := c.ActivePods("default")[1]
		env := pod.Spec.Containers[0].Env
		if !strings.HasPrefix(pod.Name, "sum-1-") || pod.Spec.Hostname != "sum-1" || len(env) != 1 || env[0].Name != indexVariable || len(resource.ForObject(pod).Validate(pod)) > 0 {
			t.Errorf("pod %s, host %s, variables %v", pod.Name, pod.Spec.Hostname, env)
		}
		endAll(c, func(index string) int32 { return map[string]int32{"1": 1}[index] })
		c.Settle(Plan)
		time.Sleep(10 * time.Second)
		c.Settle(Plan)
		if j = plantest.Read(c, j); j.Status.CompletedIndexes != "0,2" || j.Status.Failed != 1 || indexes(c) != "1,3" {
			t.Errorf("indexes %s run, status %+v", indexes(c), j.Status)
		}
		endAll(c, code(0))
		c.Settle(Plan)
		if j = plantest.Read(c, j); j.Status.CompletedIndexes != "0-3" || plantest.JobReason(j, batchv1.JobComplete) == "" {
			t.Errorf("status %+v", j.Status)
		}
	})
}

// TestBackoffLimitPerIndex: index 1 fails for good, the others go on.
func TestBackoffLimitPerIndex(t *testing.T) {
	for name, c := range map[string]struct {
		most   *int32
		reason string
	}{
		"the others succeed": {nil, batchv1.JobReasonFailedIndexes},
		"maxFailedIndexes":   {ptr.To[int32](0), batchv1.JobReasonMaxFailedIndexesExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, cluster *plantest.Cluster) {
				spec := plantest.IndexedJobSpec(3, 2)
				spec.BackoffLimitPerIndex, spec.MaxFailedIndexes = ptr.To[int32](1), c.most
				j := plantest.Create(cluster, plantest.Job("sum", spec))
				for range 60 {
					cluster.Settle(Plan)
					endAll(cluster, func(index string) int32 { return map[string]int32{"1": 1}[index] })
					time.Sleep(time.Second)
				}
				cluster.Settle(Plan)
				j = plantest.Read(cluster, j)
				if plantest.JobReason(j, batchv1.JobFailed) != c.reason || *j.Status.FailedIndexes != "1" || j.Status.Failed != 2 || j.Status.CompletedIndexes != "0,2" {
					t.Errorf("failed indexes %s, status %+v", *j.Status.FailedIndexes, j.Status)
				}
			})
		})
	}
}

func TestSuccessPolicyStopsTheOthers(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		spec := plantest.IndexedJobSpec(5, 5)
		spec.SuccessPolicy = &batchv1.SuccessPolicy{Rules: []batchv1.SuccessPolicyRule{{SucceededIndexes: ptr.To("1-3"), SucceededCount: ptr.To[int32](2)}}}
		j := plantest.Create(c, plantest.Job("sum", spec))
		c.Settle(Plan)
		for _, pod := range c.ActivePods("default") {
			if index := pod.Annotations[batchv1.JobCompletionIndexAnnotation]; index == "0" || index == "3" || index == "1" {
				if j = plantest.Read(c, j); plantest.JobReason(j, batchv1.JobSuccessCriteriaMet) != "" {
					t.Error("enough before it was enough")
				}
				c.EndPod(pod, 0)
				c.Settle(Plan)
			}
		}
		if j = plantest.Read(c, j); plantest.JobReason(j, batchv1.JobComplete) != batchv1.JobReasonSuccessPolicy || j.Status.CompletedIndexes != "0,1,3" || len(c.ActivePods("default")) != 0 {
			t.Errorf("status %+v", j.Status)
		}
	})
}

func TestSuccessPolicyIsTheReasonWhenAllSucceed(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		spec := plantest.IndexedJobSpec(2, 2)
		spec.SuccessPolicy = &batchv1.SuccessPolicy{Rules: []batchv1.SuccessPolicyRule{{SucceededCount: ptr.To[int32](2)}}}
		j := plantest.Create(c, plantest.Job("sum", spec))
		c.Settle(Plan)
		endAll(c, code(0))
		c.Settle(Plan)
		j = plantest.Read(c, j)
		for _, kind := range []batchv1.JobConditionType{batchv1.JobSuccessCriteriaMet, batchv1.JobComplete} {
			if got := plantest.JobReason(j, kind); got != batchv1.JobReasonSuccessPolicy {
				t.Errorf("%s because of %q", kind, got)
			}
		}
	})
}

func TestSuspendedJobHasNoPods(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		spec := plantest.JobSpec(2, 2)
		spec.Suspend = ptr.To(true)
		j := plantest.Create(c, plantest.Job("sum", spec))
		suspend := func(yes bool) { plantest.Edit(c, j, func(j *batchv1.Job) { j.Spec.Suspend = &yes }) }
		for range 2 {
			c.Settle(Plan)
			if j = plantest.Read(c, j); len(c.Pods("default")) != 0 || plantest.JobReason(j, batchv1.JobSuspended) == "" || j.Status.Active != 0 || j.Status.Failed != 0 {
				t.Fatalf("%d pods, status %+v", len(c.Pods("default")), j.Status)
			}
			suspend(false)
			c.Settle(Plan)
			if j = plantest.Read(c, j); len(c.ActivePods("default")) != 2 || plantest.JobReason(j, batchv1.JobSuspended) != "" || j.Status.StartTime == nil {
				t.Fatalf("status %+v", j.Status)
			}
			suspend(true)
		}
	})
}

func TestFinishedJobExpires(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		spec := plantest.JobSpec(1, 1)
		spec.TTLSecondsAfterFinished = ptr.To[int32](60)
		j := plantest.Create(c, plantest.Job("sum", spec))
		c.Settle(Plan)
		endAll(c, code(0))
		c.Settle(Plan)
		time.Sleep(59 * time.Second)
		c.Settle(Plan)
		if !c.Exists(j) {
			t.Fatal("gone too early")
		}
		time.Sleep(time.Second)
		c.Settle(Plan)
		c.Settle(garbage.Plan)
		if c.Exists(j) || len(c.Pods("default")) != 0 {
			t.Errorf("%d pods are left", len(c.Pods("default")))
		}
	})
}

// TestReplacementPolicy: only a Job with the policy Failed waits until a deleted pod has stopped.
func TestReplacementPolicy(t *testing.T) {
	for policy, want := range map[batchv1.PodReplacementPolicy]int{batchv1.TerminatingOrFailed: 1, batchv1.Failed: 0} {
		t.Run(string(policy), func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				plantest.Create(c, plantest.Node("w1"))
				spec := plantest.JobSpec(1, 1)
				spec.PodReplacementPolicy = &policy
				j := plantest.Create(c, plantest.Job("sum", spec))
				c.Settle(Plan)
				pod := plantest.Edit(c, c.ActivePods("default")[0], func(p *corev1.Pod) { p.Spec.NodeName = "w1" })
				plantest.Remove(c, pod)
				c.Settle(Plan)
				if n := len(c.ActivePods("default")); n != want || *plantest.Read(c, j).Status.Terminating != 1 {
					t.Errorf("%d new pods while the old one stops, want %d", n, want)
				}
				plantest.Edit(c, pod, func(p *corev1.Pod) { resource.SetDeleted(p, time.Now(), 0) }) // its agent has stopped it
				c.Settle(Plan)
				if want == 1 { // the agent removes what nothing holds any more
					c.MustApply((&plan.Change{}).Remove(plantest.Read(c, pod)))
				}
				c.Settle(Plan)
				if j = plantest.Read(c, j); c.Exists(pod) || j.Status.Failed != 1 || len(c.ActivePods("default")) != 1 {
					t.Errorf("%d pods, status %+v", len(c.ActivePods("default")), j.Status)
				}
			})
		})
	}
}

func TestJobConformance(t *testing.T) {
	t.Run("job-adopt-and-release", func(t *testing.T) {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			j := plantest.Create(c, plantest.Job("sum", plantest.JobSpec(2, 2)))
			c.Settle(Plan)
			pods := c.ActivePods("default")
			plantest.Edit(c, pods[0], func(p *corev1.Pod) { p.OwnerReferences = nil })
			c.Settle(Plan)
			if ref := plan.ControllerOf(plantest.Read(c, pods[0])); ref == nil || ref.UID != j.UID || len(c.Pods("default")) != 2 {
				t.Errorf("%d pods; the Job's own has the owner %v", len(c.Pods("default")), ref)
			}
			plantest.Edit(c, pods[1], func(p *corev1.Pod) { p.Labels = nil })
			c.Settle(Plan)
			if free := plantest.Read(c, pods[1]); plan.ControllerOf(free) != nil || uncounted(free) || len(c.Pods("default")) != 3 {
				t.Errorf("%d pods; the free one has %v and %v", len(c.Pods("default")), free.OwnerReferences, free.Finalizers)
			}
		})
	})
	t.Run("job-ignore-disruption-failures", func(t *testing.T) {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			spec := plantest.IndexedJobSpec(2, 2)
			spec.BackoffLimit = ptr.To[int32](0)
			spec.PodFailurePolicy = &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{{Action: batchv1.PodFailurePolicyActionIgnore,
				OnPodConditions: []batchv1.PodFailurePolicyOnPodConditionsPattern{{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue}}}}}
			j := plantest.Create(c, plantest.Job("sum", spec))
			c.Settle(Plan)
			for _, pod := range c.ActivePods("default") {
				pod = plantest.Edit(c, pod, func(p *corev1.Pod) {
					podutil.SetCondition(p, corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue}, metav1.Now())
				})
				c.EndPod(pod, 137)
				plantest.Remove(c, pod)
			}
			c.Settle(Plan)
			endAll(c, code(0))
			c.Settle(Plan)
			if j = plantest.Read(c, j); plantest.JobReason(j, batchv1.JobComplete) == "" || j.Status.Failed != 0 || j.Status.CompletedIndexes != "0,1" {
				t.Errorf("status %+v", j.Status)
			}
		})
	})
	t.Run("job-delete-removes-pods", func(t *testing.T) {
		for _, finalizer := range []string{"", metav1.FinalizerDeleteDependents} {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				j := plantest.Create(c, plantest.Job("sum", plantest.JobSpec(4, 3)))
				c.Settle(Plan)
				if n := len(c.ActivePods("default")); n != 3 {
					t.Fatalf("%d pods", n)
				}
				if finalizer == "" {
					plantest.Remove(c, j)
				} else {
					plantest.Remove(c, j, finalizer)
				}
				for range 5 {
					c.Plan(garbage.Plan)
					c.Plan(Plan)
				}
				if n := len(c.Pods("default")); n != 0 || c.Exists(j) {
					t.Errorf("%q: %d pods are left", finalizer, n)
				}
			})
		}
	})
}

func TestJobOfAnotherControllerIsLeftAlone(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		spec := plantest.JobSpec(1, 1)
		spec.ManagedBy = ptr.To("example.com/queue")
		j := plantest.Create(c, plantest.Job("sum", spec))
		c.Settle(Plan)
		if s := plantest.Read(c, j).Status; len(c.Pods("default")) != 0 || s.StartTime != nil {
			t.Errorf("%d pods, status %+v", len(c.Pods("default")), s)
		}
	})
}

// TestSpoiltJobStatus: whatever a client writes into the status, the planner neither fails
// nor takes long.
func TestSpoiltJobStatus(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		j := plantest.Create(c, plantest.Job("sum", plantest.IndexedJobSpec(math.MaxInt32, 2)))
		plantest.Edit(c, j, func(j *batchv1.Job) { j.Status.CompletedIndexes = "0-2147483000,2147483002-2147483600" })
		c.Settle(Plan)
		if got := indexes(c); got != "2147483001,2147483601" {
			t.Errorf("indexes %s run", got)
		}
	})
}

func TestStepsDoNotMoveJobDeadlines(t *testing.T) {
	plantest.ForEachStep(t, func(t *testing.T, by time.Duration) {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			job := plantest.Job("work", plantest.JobSpec(1, 1))
			job.Spec.ActiveDeadlineSeconds = ptr.To[int64](150)
			job = plantest.Create(c, job)
			c.Settle(Plan)
			c.StepTime(by)
			c.EveryMinute(2, Plan)
			if len(c.ActivePods("default")) != 1 {
				t.Fatal("the pod was ended before the deadline")
			}
			c.EveryMinute(1, Plan)
			if plantest.JobReason(plantest.Read(c, job), batchv1.JobFailureTarget) != batchv1.JobReasonDeadlineExceeded {
				t.Errorf("after the deadline: %+v", plantest.Read(c, job).Status)
			}
		})
	})
}
