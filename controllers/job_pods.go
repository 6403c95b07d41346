package controllers

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
)

// After failures a Job waits before it starts the next pod, twice as long each time.
const retryBase, retryLimit = 10 * time.Second, 10 * time.Minute

// indexVariable tells a container the index of its pod.
const indexVariable = "JOB_COMPLETION_INDEX"

// resize starts or deletes pods, until there are as many as the Job wants.
func (s *jobStep) resize() {
	if s.suspended() {
		if s.condition(batchv1.JobCondition{Type: batchv1.JobSuspended, Status: corev1.ConditionTrue, Reason: "JobSuspended", Message: "Job suspended"}) {
			s.tell(s.change, s.read, report{source: jobsBy, reason: "Suspended", message: "Job suspended"})
		}
		s.discard(slices.Concat(s.active, s.surplus))
		return
	}
	if resource.JobIs(s.next, batchv1.JobSuspended) {
		s.condition(batchv1.JobCondition{Type: batchv1.JobSuspended, Status: corev1.ConditionFalse, Reason: "JobResumed", Message: "Job resumed"})
		s.tell(s.change, s.read, report{source: jobsBy, reason: "Resumed", message: "Job resumed"})
		s.start()
	}
	wanted, have := s.wanted(), len(s.active)
	s.discard(slices.Concat(s.surplus, rankForDeletion(s.active)[:max(0, have-wanted)]))
	if s.patient() {
		have += s.leaving
	}
	if have < wanted && s.live(s.read.Namespace) {
		s.launch(min(wanted-have, podBatch, placesToWait(&s.read.Spec.Template, slices.Values(s.active))))
	}
}

// wanted is how many pods should run now.
func (s *jobStep) wanted() int {
	most := int(ptr.Deref(s.read.Spec.Parallelism, 1))
	switch completions := s.read.Spec.Completions; {
	case s.indexed:
		return min(most, int(ptr.Deref(completions, 0))-s.succeeded.Len()-s.failed.Len())
	case completions != nil:
		return min(most, int(*completions-s.next.Status.Succeeded))
	case s.next.Status.Succeeded > 0: // the others finish their work, and there are no new ones
		return min(most, len(s.active))
	}
	return most
}

// discard deletes pods that the Job does not want any more. They do not count as failed.
func (s *jobStep) discard(pods []*corev1.Pod) {
	var deleted []string
	for _, pod := range pods[:min(len(pods), podBatch)] {
		loose := pod.DeepCopy()
		loose.Finalizers = slices.DeleteFunc(loose.Finalizers, func(f string) bool { return f == batchv1.JobTrackingFinalizer })
		s.change.delete(loose, s.now)
		deleted = append(deleted, "Deleted pod: "+pod.Name)
		s.active = slices.DeleteFunc(s.active, func(p *corev1.Pod) bool { return p == pod })
		if pod.Spec.NodeName != "" {
			s.leaving++
		}
	}
	s.tellEach(s.change, s.read, report{source: jobsBy, reason: "SuccessfulDelete"}, deleted)
}

// launch starts up to n pods.
func (s *jobStep) launch(n int) {
	indexes := s.due(n)
	if len(indexes) == 0 {
		return
	}
	draw, err := s.podNames(s.read)
	if err != nil {
		s.change.fail(err)
		return
	}
	selector, _ := podSelector(s.read.Spec.Selector) // a Job with an invalid one has no step
	var created []string
	for _, index := range indexes {
		pod, err := s.newPod(index, draw)
		if err != nil { // the others would fail as well
			s.extra = append(s.extra, s.trouble(s.read, report{source: jobsBy, reason: "FailedCreate", message: "Error creating: " + err.Error()}))
			break
		}
		s.countRetry(index)
		s.change.namespace(pod.Namespace).createPod(pod, selector)
		s.active = append(s.active, pod)
		created = append(created, "Created pod: "+pod.Name)
	}
	s.tellEach(s.change, s.read, report{source: jobsBy, reason: "SuccessfulCreate"}, created)
}

// due lists the indexes of up to n pods that may start now; without indexes, -1 for each.
func (s *jobStep) due(n int) []int {
	if s.read.Spec.BackoffLimitPerIndex == nil {
		if wait := s.pause(); wait > 0 {
			s.plan.again(wait)
			return nil
		}
	}
	if !s.indexed {
		return slices.Repeat([]int{-1}, n)
	}
	var due []int
	for i := 0; i < int(ptr.Deref(s.read.Spec.Completions, 0)) && len(due) < n; i++ {
		if free := s.failed.Free(s.succeeded.Free(i)); free > i {
			i = free - 1
			continue
		}
		if s.busy[i] {
			continue
		}
		if r, again := s.retries[i]; again {
			if wait := s.waitAfter(r.failures+r.ignored, s.endOf(r.pod)); wait > 0 {
				s.plan.again(wait)
				continue
			}
		}
		due = append(due, i)
	}
	return due
}

// pause is how long the Job has to wait because its last pods have failed.
func (s *jobStep) pause() time.Duration {
	var success, failure time.Time
	for _, pod := range s.podsOf.by(s.read) {
		if end := s.endOf(pod); pod.Status.Phase == corev1.PodSucceeded && end.After(success) {
			success = end
		}
	}
	failures := 0
	for _, pod := range s.podsOf.by(s.read) {
		if end := s.endOf(pod); pod.Status.Phase == corev1.PodFailed && end.After(success) {
			failures++
			if end.After(failure) {
				failure = end
			}
		}
	}
	return s.waitAfter(failures, failure)
}

func (s *jobStep) waitAfter(failures int, last time.Time) time.Duration {
	if failures == 0 {
		return 0
	}
	return last.Add(min(retryBase<<min(failures-1, 10), retryLimit)).Sub(s.now)
}

// endOf is when the last container of a finished pod has ended, by its node's clock. If
// that clock is ahead, the pod's creation has to do.
func (s *jobStep) endOf(pod *corev1.Pod) time.Time {
	end := s.adjust(pod.CreationTimestamp.Time)
	for i := range pod.Status.ContainerStatuses {
		if ended := pod.Status.ContainerStatuses[i].State.Terminated; ended != nil {
			if at := s.adjust(ended.FinishedAt.Time); at.After(end) && !at.After(s.now) {
				end = at
			}
		}
	}
	return end
}

func (s *jobStep) newPod(index int, draw func(string) string) (*corev1.Pod, error) {
	template := s.read.Spec.Template.DeepCopy()
	base := s.read.Name + "-"
	if index >= 0 {
		base += strconv.Itoa(index) + "-"
	}
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: s.read.Namespace, Name: draw(base), GenerateName: base,
			Labels: template.Labels, Annotations: template.Annotations, Finalizers: template.Finalizers},
		Spec: template.Spec,
	}
	own(pod, s.read)
	if index >= 0 {
		s.number(pod, index)
	}
	return pod, s.draftPod(pod)
}

// number tells a pod its index: by an annotation and a label, its host name and a variable
// of its containers.
func (s *jobStep) number(pod *corev1.Pod, index int) {
	text := strconv.Itoa(index)
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, batchv1.JobCompletionIndexAnnotation, text)
	metav1.SetMetaDataLabel(&pod.ObjectMeta, batchv1.JobCompletionIndexAnnotation, text)
	if s.read.Spec.BackoffLimitPerIndex != nil {
		r := s.retries[index]
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, batchv1.JobIndexFailureCountAnnotation, strconv.Itoa(r.failures))
		if r.ignored > 0 {
			metav1.SetMetaDataAnnotation(&pod.ObjectMeta, batchv1.JobIndexIgnoredFailureCountAnnotation, strconv.Itoa(r.ignored))
		}
	}
	pod.Spec.Hostname = fmt.Sprintf("%s-%d", s.read.Name, index)
	variable := corev1.EnvVar{Name: indexVariable, ValueFrom: &corev1.EnvVarSource{
		FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.annotations['" + batchv1.JobCompletionIndexAnnotation + "']"}}}
	for _, containers := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range containers {
			if !slices.ContainsFunc(containers[i].Env, func(e corev1.EnvVar) bool { return e.Name == indexVariable }) {
				containers[i].Env = append(containers[i].Env, variable)
			}
		}
	}
}
