package controllers

import (
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
)

const jobsBy = "job-controller" // the source of its events

// jobs is one pass over Jobs and their pods.
//
// A pod of a Job has a finalizer until it is counted. So it cannot go unseen, whoever
// deletes it. The step of a Job is one command: it counts the pods that have ended, takes
// the finalizer from them, starts others, and writes the status. All of that happens, or
// nothing, and only to the version of the Job that was read. So each pod counts once, and
// no pod is started twice, whoever leads.
type jobs struct {
	*world
	plan   *plan
	podsOf owned[*corev1.Pod]
}

// jobController returns the Job controller.
func jobController(c *Config) controller {
	return controller{
		name:    "job",
		period:  c.ReplicationPeriod,
		kinds:   []string{resJobs, resPods, resNodes},
		affects: affectsJobs,
		sweeps:  []string{resJobs, resPods},
		admits:  true,
		plan:    planJobs,
	}
}

// planJobs plans the next step of each Job.
func planJobs(w *world) (*plan, error) {
	j := &jobs{world: w, plan: &plan{}, podsOf: newOwned[*corev1.Pod](w, resPods)}
	for job := range each[*batchv1.Job](w, j.plan, resJobs) {
		if managedHere(job) {
			j.plan.add(j.job(job)...)
		} else { // another controller sees to its pods
			j.plan.add(j.expire(job))
		}
	}
	for key := range w.keys(j.plan, resPods) {
		if !w.index().Has(key, index.Uncounted) {
			continue
		}
		switch pod, ok := decode[*corev1.Pod](w, w.view.Get(key)); {
		case !ok || w.controllerIn(resJobs, pod) != nil:
		case j.awaitsAdoption(pod):
			j.plan.again(time.Second) // the Job may end first
		default:
			j.letGo(pod)
		}
	}
	return j.plan, w.err
}

func affectsJobs(i *impact) {
	switch i.key.Resource {
	case resJobs:
		if i.add(i.key); i.Deleted {
			i.addDependents()
		}
	case resPods:
		if i.addAll(i.owners(resJobs)); i.index().Has(i.key, index.Uncounted) {
			i.add(i.key)
		}
	case resNodes:
		if !i.Deleted && i.Prev != nil {
			return
		}
		for _, pod := range find[*corev1.Pod](i.world, index.OnNode(i.key.Name)) {
			if job := i.controllerIn(resJobs, pod); job != nil {
				i.add(job.Key)
			}
		}
	}
}

func managedHere(job *batchv1.Job) bool {
	return ptr.Deref(job.Spec.ManagedBy, batchv1.JobControllerName) == batchv1.JobControllerName
}

// countsPods reports whether a Job has neither ended nor been deleted.
func countsPods(job *batchv1.Job) bool {
	return !resource.JobIs(job, batchv1.JobComplete) && !resource.JobIs(job, batchv1.JobFailed) && job.DeletionTimestamp == nil
}

// awaitsAdoption reports whether a Job is going to adopt an uncounted pod.
func (j *jobs) awaitsAdoption(pod *corev1.Pod) bool {
	if controllerOf(pod) != nil || pod.DeletionTimestamp != nil {
		return false
	}
	candidates := decodeAll[*batchv1.Job](j.world, slices.Values(j.index().Selecting(resJobs, pod.Namespace, pod.Labels)))
	return slices.ContainsFunc(candidates, func(job *batchv1.Job) bool {
		selector, err := podSelector(job.Spec.Selector)
		return err == nil && managedHere(job) && countsPods(job) && selector.Matches(labels.Set(pod.Labels))
	})
}

// uncounted reports whether a pod still has the finalizer.
func uncounted(pod *corev1.Pod) bool { return hasFinalizer(pod, batchv1.JobTrackingFinalizer) }

// letGo takes the finalizer from a pod that nobody counts.
func (j *jobs) letGo(pod *corev1.Pod) {
	if uncounted(pod) {
		j.plan.add((&change{}).dropFinalizer(pod, batchv1.JobTrackingFinalizer))
	}
}

// job plans the next step of a Job.
func (j *jobs) job(job *batchv1.Job) []*change {
	if !countsPods(job) {
		for _, pod := range j.podsOf.by(job) {
			j.letGo(pod)
		}
		return []*change{j.expire(job)}
	}
	selector, err := podSelector(job.Spec.Selector)
	if err != nil {
		j.plan.problem(describe(job, err))
		return nil
	}
	if c := j.claim(job, selector); len(c.ops) > 0 {
		return []*change{c} // the next pass counts the pods that are owned then
	}
	return newJobStep(j, job).decide()
}

// expire deletes a finished Job when its time to live is over.
func (j *jobs) expire(job *batchv1.Job) *change {
	c := &change{}
	if job.Spec.TTLSecondsAfterFinished == nil || job.DeletionTimestamp != nil {
		return c
	}
	for _, condition := range job.Status.Conditions {
		if condition.Status != corev1.ConditionTrue || condition.Type != batchv1.JobComplete && condition.Type != batchv1.JobFailed {
			continue
		}
		if left := j.adjust(condition.LastTransitionTime.Time).Add(seconds(*job.Spec.TTLSecondsAfterFinished)).Sub(j.now); left > 0 {
			j.plan.again(left)
		} else {
			c.delete(job, j.now)
		}
		break
	}
	return c
}

// claim adopts pods that match and have no controller, and releases those that no longer
// match. A finished pod is adopted only if it is not counted yet.
func (j *jobs) claim(job *batchv1.Job, selector labels.Selector) *change {
	c := &change{}
	for _, pod := range j.podsOf.by(job) {
		if len(c.ops) < podBatch && pod.DeletionTimestamp == nil && !selector.Matches(labels.Set(pod.Labels)) {
			released := pod.DeepCopy()
			disowned(released, job.UID)
			c.dropFinalizer(released, batchv1.JobTrackingFinalizer)
		}
	}
	for _, pod := range j.podsOf.orphans(job, selector) {
		if pod.DeletionTimestamp != nil || finished(pod) && !uncounted(pod) {
			continue
		}
		if len(c.ops) < podBatch {
			adopted := pod.DeepCopy()
			own(adopted, job)
			c.update(pod, adopted)
		}
	}
	if len(c.ops) > 0 {
		c.live(job)
	}
	return c
}

// own makes a Job the controller of a pod, and sees to it that the pod is counted.
func own(pod *corev1.Pod, job *batchv1.Job) {
	ownedBy(pod, job)
	if !uncounted(pod) {
		pod.Finalizers = append(pod.Finalizers, batchv1.JobTrackingFinalizer)
	}
}
