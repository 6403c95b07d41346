// Package job creates and counts the pods of Jobs, and completes them.
//
// One step of a Job is one command, conditional on its revision. It atomically counts a pod, removes
// its finalizer, creates its successor and writes the status. So nothing is counted or started twice,
// and no list of uncounted pods is needed.
package job

import (
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

const eventSource = "job-controller"

const heldMessage = "The Job is from a backup, and may have run since. It starts no pod in a rehearsal, " +
	"or before `sheepctl cluster confirm-restore`"

// pass is one pass over Jobs and their pods. A pod has a finalizer until it is counted, so no
// deletion can hide it from its Job.
type pass struct {
	*plan.World
	plan   *plan.Plan
	podsOf plan.Owned[*corev1.Pod]
}

// Controller returns the Job controller.
func Controller(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:                   "job",
		Period:                 c.ReplicationPeriod,
		Kinds:                  []string{res.Jobs, res.Pods, res.Nodes},
		Affects:                affects,
		Sweeps:                 []string{res.Jobs, res.Pods},
		RetryOnAdmissionChange: true,
		Plan:                   Plan,
	}
}

// Plan plans the next step of each Job.
func Plan(w *plan.World) (*plan.Plan, error) {
	j := &pass{World: w, plan: &plan.Plan{}, podsOf: plan.NewOwned[*corev1.Pod](w, res.Pods)}
	for job := range plan.Each[*batchv1.Job](w, j.plan, res.Jobs) {
		if managedHere(job) {
			j.plan.Add(j.job(job)...)
		} else { // another controller manages its pods
			j.plan.Add(j.expire(job))
		}
	}
	for key := range w.Keys(j.plan, res.Pods) {
		if !w.Index().Has(key, index.Uncounted) {
			continue
		}
		switch pod, ok := plan.Decode[*corev1.Pod](w, w.View.Get(key)); {
		case !ok || w.ControllerIn(res.Jobs, pod) != nil:
		case j.awaitsAdoption(pod):
			j.plan.RequeueAfter(time.Second) // the Job may end first
		default:
			j.removeFinalizer(pod)
		}
	}
	return j.plan, w.Err
}

func affects(i *plan.Impact) {
	switch i.Key.Resource {
	case res.Jobs:
		i.Add(i.Key)
		if i.Deleted {
			i.AddDependents()
		}
	case res.Pods:
		i.AddAll(i.Owners(res.Jobs))
		if i.Index().Has(i.Key, index.Uncounted) {
			i.Add(i.Key)
		}
	case res.Nodes:
		if !i.Deleted && i.Prev != nil {
			return
		}
		for _, pod := range plan.Find[*corev1.Pod](i.World, index.OnNode(i.Key.Name)) {
			if job := i.ControllerIn(res.Jobs, pod); job != nil {
				i.Add(job.Key)
			}
		}
	}
}

func managedHere(job *batchv1.Job) bool {
	return ptr.Deref(job.Spec.ManagedBy, batchv1.JobControllerName) == batchv1.JobControllerName
}

// countsPods reports whether a Job has neither ended nor been deleted.
func countsPods(job *batchv1.Job) bool {
	return !hasEnded(job) && job.DeletionTimestamp == nil
}

func hasEnded(job *batchv1.Job) bool {
	return resource.JobIs(job, batchv1.JobComplete) || resource.JobIs(job, batchv1.JobFailed)
}

// awaitsAdoption reports whether a Job is going to adopt an uncounted pod.
func (j *pass) awaitsAdoption(pod *corev1.Pod) bool {
	if plan.ControllerOf(pod) != nil || pod.DeletionTimestamp != nil {
		return false
	}
	candidates := plan.DecodeAll[*batchv1.Job](j.World, slices.Values(j.Index().Selecting(res.Jobs, pod.Namespace, pod.Labels)))
	return slices.ContainsFunc(candidates, func(job *batchv1.Job) bool {
		selector, err := podcontrol.Selector(job.Spec.Selector)
		return err == nil && managedHere(job) && countsPods(job) && selector.Matches(labels.Set(pod.Labels))
	})
}

// uncounted reports whether a pod still has the finalizer.
func uncounted(pod *corev1.Pod) bool { return plan.HasFinalizer(pod, batchv1.JobTrackingFinalizer) }

// removeFinalizer takes the finalizer from a pod that nobody counts.
func (j *pass) removeFinalizer(pod *corev1.Pod) {
	if uncounted(pod) {
		j.plan.Add((&plan.Change{}).RemoveFinalizer(pod, batchv1.JobTrackingFinalizer))
	}
}

// job plans the next step of a Job.
func (j *pass) job(job *batchv1.Job) []*plan.Change {
	if !countsPods(job) {
		for _, pod := range j.podsOf.By(job) {
			j.removeFinalizer(pod)
		}
		if !hasEnded(job) {
			return []*plan.Change{newStep(j, job).observe()}
		}
		return []*plan.Change{j.expire(job)}
	}
	if j.View.FromUnconfirmedRestore(plan.KeyOf(job)) && j.View.HoldsJobs() {
		j.plan.RequeueAfter(j.Config.ReplicationPeriod) // the confirmation causes no event
		return []*plan.Change{j.WarnBlocked(job, plan.Event{Source: eventSource, Reason: "RestoreNotConfirmed", Message: heldMessage})}
	}
	selector, err := podcontrol.Selector(job.Spec.Selector)
	if err != nil {
		j.plan.AddProblem(plan.ObjectError(job, err))
		return nil
	}
	if c := j.claim(job, selector); len(c.Ops) > 0 {
		return []*plan.Change{c} // the next pass counts the pods that are owned then
	}
	return newStep(j, job).decide()
}

// expire deletes a finished Job when its time to live is over.
func (j *pass) expire(job *batchv1.Job) *plan.Change {
	c := &plan.Change{}
	if job.Spec.TTLSecondsAfterFinished == nil || job.DeletionTimestamp != nil {
		return c
	}
	for _, condition := range job.Status.Conditions {
		if condition.Status != corev1.ConditionTrue || condition.Type != batchv1.JobComplete && condition.Type != batchv1.JobFailed {
			continue
		}
		if left := j.AdjustTime(condition.LastTransitionTime.Time).Add(plan.Seconds(*job.Spec.TTLSecondsAfterFinished)).Sub(j.Now); left > 0 {
			j.plan.RequeueAfter(left)
		} else if j.awaitsCronJob(job) {
			j.plan.RequeueAfter(time.Second)
		} else {
			c.Delete(job, j.Now)
			j.rememberFailure(c, job, condition)
		}
		break
	}
	return c
}

// claim adopts pods that match and have no controller, and releases those that no longer
// match. A finished pod is adopted only if it is not counted yet.
func (j *pass) claim(job *batchv1.Job, selector labels.Selector) *plan.Change {
	c := &plan.Change{}
	for _, pod := range j.podsOf.By(job) {
		if len(c.Ops) < podcontrol.Batch && pod.DeletionTimestamp == nil && !selector.Matches(labels.Set(pod.Labels)) {
			released := pod.DeepCopy()
			plan.RemoveOwner(released, job.UID)
			c.RemoveFinalizer(released, batchv1.JobTrackingFinalizer)
		}
	}
	for _, pod := range j.podsOf.Orphans(job, selector) {
		if pod.DeletionTimestamp != nil || podutil.Finished(pod) && !uncounted(pod) {
			continue
		}
		if len(c.Ops) < podcontrol.Batch {
			adopted := pod.DeepCopy()
			adopt(adopted, job)
			c.Update(pod, adopted)
		}
	}
	if len(c.Ops) > 0 {
		c.IfLive(job)
	}
	return c
}

// adopt makes a Job the controller of a pod, and adds the tracking finalizer.
func adopt(pod *corev1.Pod, job *batchv1.Job) {
	plan.SetController(pod, job)
	if !uncounted(pod) {
		pod.Finalizers = append(pod.Finalizers, batchv1.JobTrackingFinalizer)
	}
}
