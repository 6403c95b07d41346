package job

import (
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// The container has exited with 0, but the pod's phase waits for its unsent data.
func TestPodThatStillSendsHasSucceeded(t *testing.T) {
	specs := map[string]batchv1.JobSpec{"one completion": plantest.JobSpec(1, 1), "indexed": plantest.IndexedJobSpec(1, 1), "work queue": {}}
	disruptions := map[string]func(*plantest.Cluster, *corev1.Pod){
		"drain":    func(c *plantest.Cluster, pod *corev1.Pod) { plantest.Remove(c, pod) },
		"deadline": func(*plantest.Cluster, *corev1.Pod) { time.Sleep(2 * time.Minute) },
	}
	for kind, spec := range specs {
		for name, disrupt := range disruptions {
			t.Run(kind+"/"+name, func(t *testing.T) {
				plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
					spec.ActiveDeadlineSeconds = new(int64(60))
					job := startOnANode(c, spec)
					pod := plantest.Edit(c, c.Pods("default")[0], func(p *corev1.Pod) {
						podutil.SetCondition(p, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse, Reason: "PodCompleted"}, c.World().Timestamp())
					})
					disrupt(c, pod)
					c.Settle(Plan)
					job = plantest.Read(c, job)
					if job.Status.Succeeded != 1 || job.Status.Failed != 0 || len(c.Pods("default")) != 1 || resource.JobIs(job, batchv1.JobComplete) {
						t.Fatalf("while the pod sends: %d pods, status %+v", len(c.Pods("default")), job.Status)
					}
					c.EndPod(plantest.Read(c, pod), 0)
					c.Settle(Plan)
					if job = plantest.Read(c, job); job.Status.Succeeded != 1 || !resource.JobIs(job, batchv1.JobComplete) {
						t.Errorf("at the end: %+v", job.Status)
					}
				})
			})
		}
	}
}
