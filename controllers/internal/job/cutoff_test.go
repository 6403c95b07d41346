package job

import (
	"slices"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// The Job has three running pods, and that of index 0 succeeds. Then the Job stops the others.
func TestPodsThatAJobStops(t *testing.T) {
	for name, test := range map[string]struct {
		edit   func(*batchv1.JobSpec)
		failed int32
	}{
		"a failure counts them at once": {func(s *batchv1.JobSpec) { s.ActiveDeadlineSeconds = ptr.To[int64](0) }, 2},
		"a scale-down counts none":      {func(s *batchv1.JobSpec) { s.Completions = ptr.To[int32](1) }, 0},
		"a success counts none": {func(s *batchv1.JobSpec) {
			s.SuccessPolicy = &batchv1.SuccessPolicy{Rules: []batchv1.SuccessPolicyRule{{SucceededCount: ptr.To[int32](1)}}}
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				spec := plantest.IndexedJobSpec(3, 3)
				spec.PodReplacementPolicy = ptr.To(batchv1.Failed)
				job := startOnANode(c, spec)
				for _, pod := range c.Pods("default") {
					if pod.Annotations[batchv1.JobCompletionIndexAnnotation] == "0" {
						c.EndPod(pod, 0)
					}
				}
				plantest.Edit(c, job, func(j *batchv1.Job) { test.edit(&j.Spec) })
				c.Settle(Plan)
				status := plantest.Read(c, job).Status
				if status.Failed != test.failed || *status.Terminating != 2 || slices.ContainsFunc(c.Pods("default"), uncounted) {
					t.Errorf("status %+v; want %d failed, 2 terminating, and no pod left to count", status, test.failed)
				}
			})
		})
	}
}

func TestDeletedJobShowsItsLastPods(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		job := startOnANode(c, plantest.JobSpec(1, 1))
		plantest.Remove(c, job, metav1.FinalizerDeleteDependents)
		plantest.Remove(c, c.Pods("default")[0])
		c.Settle(Plan)
		if status := plantest.Read(c, job).Status; status.Active != 0 || *status.Terminating != 1 {
			t.Errorf("status %+v, want one terminating pod", status)
		}
	})
}

func startOnANode(c *plantest.Cluster, spec batchv1.JobSpec) *batchv1.Job {
	job := plantest.Job("work", spec)
	job.Spec.Template.Spec.NodeName = c.ReadyNodes("w1")[0].Name
	job = plantest.Create(c, job)
	c.Settle(Plan)
	c.RunAll(plantest.AnyPod)
	c.Settle(Plan)
	return job
}
