package controllers

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

func testJob(name string, spec batchv1.JobSpec) *batchv1.Job {
	spec.Template = testTemplate(name, "v1")
	spec.Template.Spec.RestartPolicy = corev1.RestartPolicyNever
	return &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: spec}
}

func sized(completions, parallelism int32) batchv1.JobSpec {
	return batchv1.JobSpec{Completions: &completions, Parallelism: &parallelism}
}

func indexed(completions, parallelism int32) batchv1.JobSpec {
	s := sized(completions, parallelism)
	s.CompletionMode = ptr.To(batchv1.IndexedCompletion)
	return s
}

// endAll ends the running pods, with an exit code for each by its index.
func (c *testCluster) endAll(codeOf func(index string) int32) {
	c.t.Helper()
	for _, pod := range c.activePods("default") {
		if !c.end(pod, codeOf(pod.Annotations[batchv1.JobCompletionIndexAnnotation])) {
			c.t.Fatalf("pod %s has changed", pod.Name)
		}
	}
}

func code(n int32) func(string) int32 { return func(string) int32 { return n } }

func (c *testCluster) indexes() string {
	var all []string
	for _, pod := range c.activePods("default") {
		all = append(all, pod.Annotations[batchv1.JobCompletionIndexAnnotation])
	}
	slices.Sort(all)
	return strings.Join(all, ",")
}

// reason is why the Job has the condition, or "".
func reason(j *batchv1.Job, kind batchv1.JobConditionType) string {
	for _, c := range j.Status.Conditions {
		if c.Type == kind && c.Status == corev1.ConditionTrue {
			return c.Reason
		}
	}
	return ""
}

func TestJobRunsUntilItIsComplete(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		j := create(c, testJob("sum", sized(5, 2)))
		for done := int32(0); done < 5; done += 2 {
			c.settle(planJobs)
			j = read(c, j)
			if want := min(2, 5-done); j.Status.Active != want || j.Status.Succeeded != done || len(c.activePods("default")) != int(want) {
				t.Fatalf("after %d: %+v", done, j.Status)
			}
			c.endAll(code(0))
		}
		c.settle(planJobs)
		j = read(c, j)
		if s := j.Status; s.Succeeded != 5 || s.Active != 0 || s.Failed != 0 || s.CompletionTime == nil || s.StartTime == nil ||
			reason(j, batchv1.JobComplete) != batchv1.JobReasonCompletionsReached || reason(j, batchv1.JobSuccessCriteriaMet) == "" {
			t.Errorf("status %+v", s)
		}
		for _, pod := range c.pods("default") {
			if uncounted(pod) {
				t.Errorf("pod %s still waits to be counted", pod.Name)
			}
		}
	})
}

// TestPodsAreCountedOnce: also those that somebody deletes as soon as they have finished.
func TestPodsAreCountedOnce(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		j := create(c, testJob("sum", sized(4, 2)))
		for range 2 {
			c.settle(planJobs)
			c.endAll(code(0))
			for _, pod := range c.pods("default") {
				remove(c, pod)
			}
		}
		c.settle(planJobs)
		if j = read(c, j); j.Status.Succeeded != 4 || reason(j, batchv1.JobComplete) == "" || len(c.pods("default")) != 0 {
			t.Errorf("%d pods are left, status %+v", len(c.pods("default")), j.Status)
		}
	})
}

// TestReplayedStepStartsNothing applies each command of a plan again, as if a leader had
// died before it heard of the result and its successor had the same in mind.
func TestReplayedStepStartsNothing(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		j := create(c, testJob("sum", sized(9, 3)))
		for range 3 {
			p, err := admitted(planJobs, c.world())
			if err != nil {
				t.Fatal(err)
			}
			for _, cmd := range p.commands() {
				again := &change{pre: cmd.Pre, ops: cmd.Ops}
				c.must(again)
				if c.apply(again) {
					t.Errorf("%d operations were applied twice", len(cmd.Ops))
				}
				c.mu.Lock()
				if got := c.applyLocked(fsm.Command{Term: c.term - 1, Pre: cmd.Pre, Ops: cmd.Ops}); got.Code != fsm.StaleTerm {
					t.Errorf("a deposed leader's command: %v", got.Code)
				}
				c.mu.Unlock()
			}
			if n := len(c.activePods("default")); n != 3 {
				t.Fatalf("%d pods", n)
			}
			c.endAll(code(0))
		}
		c.settle(planJobs)
		if j = read(c, j); j.Status.Succeeded != 9 || len(c.pods("default")) != 9 {
			t.Errorf("%d pods for %d completions", len(c.pods("default")), j.Status.Succeeded)
		}
	})
}

// TestManyJobsOverManyLeaders: leaders come and go, and each Job has exactly the pods that
// it needs, at every revision.
func TestManyJobsOverManyLeaders(t *testing.T) {
	live(t, func(t *testing.T, c *testCluster, _ map[string]chan struct{}) {
		const jobs, completions = 20, 4
		started := map[types.UID]map[types.UID]bool{}
		c.mu.Lock()
		c.checks = append(c.checks, func(*fsm.View) error {
			for _, pod := range c.pods("default") {
				owner := controllerOf(pod).UID
				if started[owner] == nil {
					started[owner] = map[types.UID]bool{}
				}
				started[owner][pod.UID] = true
				if n := len(started[owner]); n > completions {
					return fmt.Errorf("%d pods were started for %d completions", n, completions)
				}
			}
			return nil
		})
		c.mu.Unlock()
		for i := range jobs {
			spec := sized(completions, 2)
			if i%2 == 0 {
				spec = indexed(completions, 2)
			}
			create(c, testJob(fmt.Sprintf("job-%d", i), spec))
		}
		for term := uint64(2); term < 40; term++ {
			c.lead(term, term%5 != 0)
			time.Sleep(time.Duration(c.random.IntN(300)) * time.Millisecond)
		}
		c.lead(40, true)
		c.until(time.Minute, "all Jobs complete", func() bool {
			return !slices.ContainsFunc(all[*batchv1.Job](c, resJobs, "default"), func(j *batchv1.Job) bool {
				return reason(j, batchv1.JobComplete) == "" || j.Status.Succeeded != completions || j.Status.Failed != 0
			})
		})
		if len(started) != jobs {
			t.Errorf("%d Jobs had pods", len(started))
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
			bubble(t, func(t *testing.T, cluster *testCluster) {
				spec := sized(1, 1)
				c.change(&spec)
				j := create(cluster, testJob("sum", spec))
				for range 100 {
					cluster.settle(planJobs)
					cluster.endAll(c.codes)
					time.Sleep(time.Second)
				}
				cluster.settle(planJobs)
				if j = read(cluster, j); reason(j, batchv1.JobFailed) != c.reason || reason(j, batchv1.JobFailureTarget) != c.reason || j.Status.Failed != c.failed {
					t.Errorf("status %+v", j.Status)
				}
			})
		})
	}
}

// TestRetriesPauseLonger: 10, 20 and 40 s after the failures.
func TestRetriesPauseLonger(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		create(c, testJob("sum", sized(1, 1)))
		c.settle(planJobs)
		for _, pause := range []time.Duration{10 * time.Second, 20 * time.Second, 40 * time.Second} {
			c.endAll(code(1))
			time.Sleep(pause - 2*time.Second)
			c.settle(planJobs)
			if n := len(c.activePods("default")); n != 0 {
				t.Errorf("a new pod came before %s", pause)
			}
			time.Sleep(2 * time.Second)
			c.settle(planJobs)
			if n := len(c.activePods("default")); n != 1 {
				t.Fatalf("%d pods after %s", n, pause)
			}
		}
	})
}

func TestIndexedJob(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		j := create(c, testJob("sum", indexed(4, 3)))
		c.settle(planJobs)
		if got := c.indexes(); got != "0,1,2" {
			t.Fatalf("indexes %s run", got)
		}
		pod := c.activePods("default")[1]
		env := pod.Spec.Containers[0].Env
		if !strings.HasPrefix(pod.Name, "sum-1-") || pod.Spec.Hostname != "sum-1" || len(env) != 1 || env[0].Name != indexVariable || len(resource.ForObject(pod).Validate(pod)) > 0 {
			t.Errorf("pod %s, host %s, variables %v", pod.Name, pod.Spec.Hostname, env)
		}
		c.endAll(func(index string) int32 { return map[string]int32{"1": 1}[index] })
		c.settle(planJobs)
		time.Sleep(10 * time.Second)
		c.settle(planJobs)
		if j = read(c, j); j.Status.CompletedIndexes != "0,2" || j.Status.Failed != 1 || c.indexes() != "1,3" {
			t.Errorf("indexes %s run, status %+v", c.indexes(), j.Status)
		}
		c.endAll(code(0))
		c.settle(planJobs)
		if j = read(c, j); j.Status.CompletedIndexes != "0-3" || reason(j, batchv1.JobComplete) == "" {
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
			bubble(t, func(t *testing.T, cluster *testCluster) {
				spec := indexed(3, 2)
				spec.BackoffLimitPerIndex, spec.MaxFailedIndexes = ptr.To[int32](1), c.most
				j := create(cluster, testJob("sum", spec))
				for range 60 {
					cluster.settle(planJobs)
					cluster.endAll(func(index string) int32 { return map[string]int32{"1": 1}[index] })
					time.Sleep(time.Second)
				}
				cluster.settle(planJobs)
				j = read(cluster, j)
				if reason(j, batchv1.JobFailed) != c.reason || *j.Status.FailedIndexes != "1" || j.Status.Failed != 2 || j.Status.CompletedIndexes != "0,2" {
					t.Errorf("failed indexes %s, status %+v", *j.Status.FailedIndexes, j.Status)
				}
			})
		})
	}
}

func TestSuccessPolicyStopsTheOthers(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		spec := indexed(5, 5)
		spec.SuccessPolicy = &batchv1.SuccessPolicy{Rules: []batchv1.SuccessPolicyRule{{SucceededIndexes: ptr.To("1-3"), SucceededCount: ptr.To[int32](2)}}}
		j := create(c, testJob("sum", spec))
		c.settle(planJobs)
		for _, pod := range c.activePods("default") {
			if index := pod.Annotations[batchv1.JobCompletionIndexAnnotation]; index == "0" || index == "3" || index == "1" {
				if j = read(c, j); reason(j, batchv1.JobSuccessCriteriaMet) != "" {
					t.Error("enough before it was enough")
				}
				c.end(pod, 0)
				c.settle(planJobs)
			}
		}
		if j = read(c, j); reason(j, batchv1.JobComplete) != batchv1.JobReasonSuccessPolicy || j.Status.CompletedIndexes != "0,1,3" || len(c.activePods("default")) != 0 {
			t.Errorf("status %+v", j.Status)
		}
	})
}

func TestSuccessPolicyIsTheReasonWhenAllSucceed(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		spec := indexed(2, 2)
		spec.SuccessPolicy = &batchv1.SuccessPolicy{Rules: []batchv1.SuccessPolicyRule{{SucceededCount: ptr.To[int32](2)}}}
		j := create(c, testJob("sum", spec))
		c.settle(planJobs)
		c.endAll(code(0))
		c.settle(planJobs)
		j = read(c, j)
		for _, kind := range []batchv1.JobConditionType{batchv1.JobSuccessCriteriaMet, batchv1.JobComplete} {
			if got := reason(j, kind); got != batchv1.JobReasonSuccessPolicy {
				t.Errorf("%s because of %q", kind, got)
			}
		}
	})
}

func TestSuspendedJobHasNoPods(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		spec := sized(2, 2)
		spec.Suspend = ptr.To(true)
		j := create(c, testJob("sum", spec))
		suspend := func(yes bool) { edit(c, j, func(j *batchv1.Job) { j.Spec.Suspend = &yes }) }
		for range 2 {
			c.settle(planJobs)
			if j = read(c, j); len(c.pods("default")) != 0 || reason(j, batchv1.JobSuspended) == "" || j.Status.Active != 0 || j.Status.Failed != 0 {
				t.Fatalf("%d pods, status %+v", len(c.pods("default")), j.Status)
			}
			suspend(false)
			c.settle(planJobs)
			if j = read(c, j); len(c.activePods("default")) != 2 || reason(j, batchv1.JobSuspended) != "" || j.Status.StartTime == nil {
				t.Fatalf("status %+v", j.Status)
			}
			suspend(true)
		}
	})
}

func TestFinishedJobExpires(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		spec := sized(1, 1)
		spec.TTLSecondsAfterFinished = ptr.To[int32](60)
		j := create(c, testJob("sum", spec))
		c.settle(planJobs)
		c.endAll(code(0))
		c.settle(planJobs)
		time.Sleep(59 * time.Second)
		c.settle(planJobs)
		if !c.exists(j) {
			t.Fatal("gone too early")
		}
		time.Sleep(time.Second)
		c.settle(planJobs)
		c.settle(planGarbage)
		if c.exists(j) || len(c.pods("default")) != 0 {
			t.Errorf("%d pods are left", len(c.pods("default")))
		}
	})
}

// TestReplacementPolicy: only a patient Job waits until a deleted pod has stopped.
func TestReplacementPolicy(t *testing.T) {
	for policy, want := range map[batchv1.PodReplacementPolicy]int{batchv1.TerminatingOrFailed: 1, batchv1.Failed: 0} {
		t.Run(string(policy), func(t *testing.T) {
			bubble(t, func(t *testing.T, c *testCluster) {
				create(c, testNode("w1"))
				spec := sized(1, 1)
				spec.PodReplacementPolicy = &policy
				j := create(c, testJob("sum", spec))
				c.settle(planJobs)
				pod := edit(c, c.activePods("default")[0], func(p *corev1.Pod) { p.Spec.NodeName = "w1" })
				remove(c, pod)
				c.settle(planJobs)
				if n := len(c.activePods("default")); n != want || *read(c, j).Status.Terminating != 1 {
					t.Errorf("%d new pods while the old one stops, want %d", n, want)
				}
				edit(c, pod, func(p *corev1.Pod) { resource.SetDeleted(p, time.Now(), 0) }) // its agent has stopped it
				c.settle(planJobs)
				if want == 1 { // the agent removes what nothing holds any more
					c.must((&change{}).remove(read(c, pod)))
				}
				c.settle(planJobs)
				if j = read(c, j); c.exists(pod) || j.Status.Failed != 1 || len(c.activePods("default")) != 1 {
					t.Errorf("%d pods, status %+v", len(c.activePods("default")), j.Status)
				}
			})
		})
	}
}

func TestJobConformance(t *testing.T) {
	t.Run("job-adopt-and-release", func(t *testing.T) {
		bubble(t, func(t *testing.T, c *testCluster) {
			j := create(c, testJob("sum", sized(2, 2)))
			c.settle(planJobs)
			pods := c.activePods("default")
			edit(c, pods[0], func(p *corev1.Pod) { p.OwnerReferences = nil })
			c.settle(planJobs)
			if ref := controllerOf(read(c, pods[0])); ref == nil || ref.UID != j.UID || len(c.pods("default")) != 2 {
				t.Errorf("%d pods; the Job's own has the owner %v", len(c.pods("default")), ref)
			}
			edit(c, pods[1], func(p *corev1.Pod) { p.Labels = nil })
			c.settle(planJobs)
			if free := read(c, pods[1]); controllerOf(free) != nil || uncounted(free) || len(c.pods("default")) != 3 {
				t.Errorf("%d pods; the free one has %v and %v", len(c.pods("default")), free.OwnerReferences, free.Finalizers)
			}
		})
	})
	t.Run("job-ignore-disruption-failures", func(t *testing.T) {
		bubble(t, func(t *testing.T, c *testCluster) {
			spec := indexed(2, 2)
			spec.BackoffLimit = ptr.To[int32](0)
			spec.PodFailurePolicy = &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{{Action: batchv1.PodFailurePolicyActionIgnore,
				OnPodConditions: []batchv1.PodFailurePolicyOnPodConditionsPattern{{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue}}}}}
			j := create(c, testJob("sum", spec))
			c.settle(planJobs)
			for _, pod := range c.activePods("default") {
				pod = edit(c, pod, func(p *corev1.Pod) {
					setPodCondition(p, corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue}, metav1.Now())
				})
				c.end(pod, 137)
				remove(c, pod)
			}
			c.settle(planJobs)
			c.endAll(code(0))
			c.settle(planJobs)
			if j = read(c, j); reason(j, batchv1.JobComplete) == "" || j.Status.Failed != 0 || j.Status.CompletedIndexes != "0,1" {
				t.Errorf("status %+v", j.Status)
			}
		})
	})
	t.Run("job-delete-removes-pods", func(t *testing.T) {
		for _, finalizer := range []string{"", metav1.FinalizerDeleteDependents} {
			bubble(t, func(t *testing.T, c *testCluster) {
				j := create(c, testJob("sum", sized(4, 3)))
				c.settle(planJobs)
				if n := len(c.activePods("default")); n != 3 {
					t.Fatalf("%d pods", n)
				}
				if finalizer == "" {
					remove(c, j)
				} else {
					remove(c, j, finalizer)
				}
				for range 5 {
					c.plan(planGarbage)
					c.plan(planJobs)
				}
				if n := len(c.pods("default")); n != 0 || c.exists(j) {
					t.Errorf("%q: %d pods are left", finalizer, n)
				}
			})
		}
	})
}

func TestJobOfAnotherControllerIsLeftAlone(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		spec := sized(1, 1)
		spec.ManagedBy = ptr.To("example.com/queue")
		j := create(c, testJob("sum", spec))
		c.settle(planJobs)
		if s := read(c, j).Status; len(c.pods("default")) != 0 || s.StartTime != nil {
			t.Errorf("%d pods, status %+v", len(c.pods("default")), s)
		}
	})
}

// TestSpoiltJobStatus: whatever a client writes into the status, the planner neither fails
// nor takes long.
func TestSpoiltJobStatus(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		j := create(c, testJob("sum", indexed(math.MaxInt32, 2)))
		edit(c, j, func(j *batchv1.Job) { j.Status.CompletedIndexes = "0-2147483000,2147483002-2147483600" })
		c.settle(planJobs)
		if got := c.indexes(); got != "2147483001,2147483601" {
			t.Errorf("indexes %s run", got)
		}
	})
}
