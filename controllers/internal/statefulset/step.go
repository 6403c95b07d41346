package statefulset

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// sync plans the next step. With the policy OrderedReady each pod waits for the one
// before it. With Parallel only a rollout waits.
func (s *statefulSet) sync() {
	if s.recreates() && s.deleteOutdated() {
		return
	}
	ordered := s.set.Spec.PodManagementPolicy != appsv1.ParallelPodManagement
	limit, created := podcontrol.CreateLimit(&s.set.Spec.Template, maps.Values(s.pods)), false
	limit = min(limit, plan.Copies(&s.set.Spec)) // with the templates of claims
	for n := s.first; n < s.last; n++ {
		if s.pods[n] == nil { // one on a lost node is still there: it may run, so nothing replaces it
			if limit--; limit < 0 {
				break // a rollout may help those that wait
			}
			if !s.create(n) {
				return
			}
			created = true
		}
		if serves := s.pods[n] != nil && s.syncPod(s.pods[n]); !serves && ordered {
			s.replaceBroken(n)
			return
		}
	}
	s.scaleDown(ordered)
	if !created && (len(s.condemned) == 0 || !ordered) { // else in the next pass, which sees the new pods
		s.rollingUpdate()
	}
}

// syncPod plans what a desired pod needs, and reports whether it is available.
func (s *statefulSet) syncPod(pod *corev1.Pod) bool {
	switch {
	case pod.DeletionTimestamp != nil:
	case podutil.Finished(pod):
		if left := podcontrol.ReplaceDelay(s.World, s.set, pod); left > 0 {
			s.plan.RequeueAfter(left)
			return false
		}
		c := (&plan.Change{}).IfLive(s.set).Delete(pod, s.Now)
		s.RecordEvent(c, s.set, plan.Event{Source: eventSource, Reason: "RecreatingFailedPod", Warning: true,
			Message: fmt.Sprintf("StatefulSet %s/%s is recreating failed Pod %s", s.set.Namespace, s.set.Name, pod.Name)})
		s.changes = append(s.changes, c)
	case s.available(pod):
		s.updateClaims(pod)
		return true
	case s.abandoned(pod):
		s.delete(nil, pod)
	case pod.Status.Phase == corev1.PodPending, s.set.Spec.PodManagementPolicy == appsv1.ParallelPodManagement:
		s.updateClaims(pod) // a pending pod may wait for a claim that was deleted
	}
	return false
}

// abandoned reports whether a stuck pod is from a superseded rollout. The others must not wait for it: it
// may never become ready. A partition protects it like any other pod.
func (s *statefulSet) abandoned(pod *corev1.Pod) bool {
	revision := pod.Labels[podcontrol.RevisionLabel]
	superseded := revision != s.update.Name && revision != s.current.Name
	n, _ := ordinalOf(s.set, pod)
	return s.rolls() && superseded && n >= s.partition() && s.stuck(pod)
}

// replaceBroken lets a rollout go on while OrderedReady waits for the pod with the ordinal awaited. The
// pod that is next in turn is replaced if it is that one, and stuck: its template may be the cause. A higher pod
// comes back only after that one, so it goes only if it has crashed and all between them have too.
func (s *statefulSet) replaceBroken(awaited int) {
	if !s.rolls() {
		return
	}
	for _, n := range slices.Backward(slices.Sorted(maps.Keys(s.pods))) {
		pod := s.pods[n]
		updated := pod.Labels[podcontrol.RevisionLabel] == s.update.Name
		surplus := n >= s.last
		if surplus || (updated && s.available(pod)) {
			continue
		}
		outdated := n >= s.partition() && !updated
		unready := podutil.Active(pod) && !podutil.Ready(pod)
		if !outdated || !unready || s.abandoned(pod) { // syncPod deletes an abandoned one
			return
		}
		if n == awaited || s.allCrashed(awaited, n) {
			s.replaceIfStuck(pod)
		}
		return
	}
}

// allCrashed reports whether the pods from one ordinal to another are all unready after a restart.
func (s *statefulSet) allCrashed(from, to int) bool {
	restarted := func(c corev1.ContainerStatus) bool { return c.RestartCount > 0 && !c.Ready }
	for n := from; n <= to; n++ {
		if pod := s.pods[n]; pod == nil || podutil.Ready(pod) || !slices.ContainsFunc(pod.Status.ContainerStatuses, restarted) {
			return false
		}
	}
	return true
}

// scaleDown deletes the condemned pods, the highest ordinal first. With OrderedReady, none is
// deleted while another is not ready, unless it is that one.
func (s *statefulSet) scaleDown(ordered bool) {
	unhealthy := -1 // the lowest ordinal that is not ready
	for _, n := range s.condemned {
		if !podutil.Ready(s.pods[n]) {
			unhealthy = n
		}
	}
	for _, n := range s.condemned {
		pod := s.pods[n]
		if pod.DeletionTimestamp == nil && (!ordered || podutil.Ready(pod) || n == unhealthy) {
			c := (&plan.Change{}).IfLive(s.set)
			if s.deletesScaled() {
				s.syncClaims(c, pod, s.claimOwner(pod))
			} else if set := s.claimOwner(nil); set != nil && !s.awaitsDeletedClaim(pod) {
				s.syncClaims(c, pod, set) // the pod may not have been ready since the policy was set
			}
			s.delete(c, pod)
		}
		if ordered {
			return
		}
	}
}

// rolls reports whether the controller replaces pods of earlier templates by itself.
func (s *statefulSet) rolls() bool {
	return s.set.Spec.UpdateStrategy.Type != appsv1.OnDeleteStatefulSetStrategyType
}

// partition is the first ordinal that gets the current template.
func (s *statefulSet) partition() int {
	if rolling := s.set.Spec.UpdateStrategy.RollingUpdate; s.rolls() && rolling != nil {
		return s.first + int(ptr.Deref(rolling.Partition, 0))
	}
	return s.first
}

// rollingUpdate replaces pods of earlier templates, the highest ordinal first, as many at once as
// the strategy allows. Those that are stuck do not count, unless another one is being
// replaced: then they may only miss that one, as members of a quorum do.
func (s *statefulSet) rollingUpdate() {
	if !s.rolls() {
		return
	}
	var serving, outdated, unhealthy []*corev1.Pod
	replacing := false
	for _, n := range slices.Backward(slices.Sorted(maps.Keys(s.pods))) {
		pod := s.pods[n]
		if n < s.first || n >= s.last {
			continue
		}
		updated := pod.Labels[podcontrol.RevisionLabel] == s.update.Name
		old := n >= s.partition() && !updated
		switch serves := s.available(pod); {
		case serves && old:
			outdated = append(outdated, pod)
		case serves:
			serving = append(serving, pod)
		case updated || !podutil.Active(pod):
			replacing = true
		case old && !podutil.Ready(pod) && !s.abandoned(pod): // syncPod has deleted those
			unhealthy = append(unhealthy, pod)
		}
	}
	if !replacing {
		for _, pod := range unhealthy {
			s.replaceIfStuck(pod)
		}
	}
	wanted := s.last - s.first
	spare := s.maxUnavailable() - (wanted - len(serving) - len(outdated))
	spare = min(max(spare, 0), len(outdated), podcontrol.Batch)
	if spare == 0 {
		return
	}
	c := &plan.Change{}
	for _, pod := range slices.Concat(serving, outdated[spare:]) {
		c.IfExists(pod) // an earlier proposal may have deleted it meanwhile
	}
	s.delete(c, outdated[:spare]...)
}

func (s *statefulSet) maxUnavailable() int {
	if rolling := s.set.Spec.UpdateStrategy.RollingUpdate; rolling != nil {
		most := ptr.Deref(rolling.MaxUnavailable, intstr.FromInt32(1))
		return max(int(podcontrol.ScaledValue(most, int32(s.last-s.first), false)), 1)
	}
	return 1
}

// delete plans the deletion of pods as a part of c, or of a new change for nil.
func (s *statefulSet) delete(c *plan.Change, pods ...*corev1.Pod) {
	if c == nil {
		c = &plan.Change{}
	}
	c.IfUnchanged(s.set)
	for _, pod := range pods {
		c.Delete(pod, s.Now)
		s.RecordEvent(c, s.set, plan.Event{Source: eventSource, Reason: "SuccessfulDelete",
			Message: fmt.Sprintf("delete Pod %s in StatefulSet %s successful", pod.Name, s.set.Name)})
	}
	s.changes = append(s.changes, c)
}

// create plans the pod of an ordinal, and its claims. It returns false if that is not
// possible now.
func (s *statefulSet) create(n int) bool {
	pod, err := s.newPod(n)
	if err == nil && s.View.Get(fsm.Key{Resource: res.Pods, Namespace: pod.Namespace, Name: pod.Name}) != nil {
		err = fmt.Errorf("pods %q already exists and has a different owner", pod.Name)
	}
	c := (&plan.Change{}).IfNamespaceActive(s.set.Namespace).IfLive(s.set)
	if err == nil {
		if !s.syncClaims(c, pod, s.claimOwner(nil)) {
			return false
		}
		err = c.Err
	}
	if err != nil {
		if !plan.IsDenial(err) {
			s.plan.AddProblem(plan.ObjectError(s.set, err))
		}
		s.changes = append(s.changes, podcontrol.FailedCreate(s.World, s.set, eventSource, err))
		return false
	}
	s.RecordEvent(c.CreatePod(pod, s.selector), s.set, plan.Event{Source: eventSource, Reason: "SuccessfulCreate",
		Message: fmt.Sprintf("create Pod %s in StatefulSet %s successful", pod.Name, s.set.Name)})
	s.changes = append(s.changes, c)
	return true
}

// newPod makes the pod of an ordinal. Below the partition it has the template that the
// set had before.
func (s *statefulSet) newPod(n int) (*corev1.Pod, error) {
	revision, template := s.update, s.set.Spec.Template.DeepCopy()
	if n < s.partition() && s.current != s.update {
		former, err := podcontrol.RevisionTemplate(s.current)
		if err != nil {
			return nil, err
		}
		revision, template = s.current, former
	}
	name := podName(s.set, n)
	template.Labels = podcontrol.WithLabel(template.Labels, podcontrol.RevisionLabel, revision.Name)
	template.Labels[appsv1.StatefulSetPodNameLabel] = name
	template.Labels[appsv1.PodIndexLabel] = strconv.Itoa(n)
	template.Spec.Hostname, template.Spec.Subdomain = name, s.set.Spec.ServiceName
	s.mountClaims(&template.Spec, name)
	pod, err := podcontrol.NewPod(s.World, s.set, s.selector, template, name)
	if err != nil || revision == s.update {
		return pod, err
	}
	// The API has validated the set's own template, but not that of a revision, which a client may
	// have written.
	if errs := resource.ForObject(pod).Validate(pod); len(errs) > 0 {
		return nil, fmt.Errorf("the template in ControllerRevision %s is refused: %w", revision.Name, errs.ToAggregate())
	}
	return pod, nil
}
