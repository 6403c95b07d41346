package podusage

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcehelper "k8s.io/component-helpers/resource"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
)

// Requests returns the effective requests of a pod on its node. During a resize they are the maximum
// of the desired, allocated and applied requests; the desired ones of an infeasible resize do not
// count.
func Requests(pod *corev1.Pod) corev1.ResourceList {
	if requests := onlyRequests(pod); requests != nil {
		return requests.DeepCopy()
	}
	return maxTotal(resizeStates(pod, !isInfeasible(pod)), resourcehelper.PodRequests)
}

// onlyRequests returns the requests of a pod's only container if nothing else counts, and otherwise nil.
// It spares most pods the general calculation, which makes several maps.
func onlyRequests(pod *corev1.Pod) corev1.ResourceList {
	spec := &pod.Spec
	oneContainer := len(spec.Containers) == 1 && len(spec.InitContainers) == 0
	if !oneContainer || len(spec.Overhead) > 0 || spec.Resources != nil || mayBeResizing(pod) {
		return nil
	}
	return spec.Containers[0].Resources.Requests
}

// isInfeasible ignores the condition of an earlier resize: the node may accept the present one.
func isInfeasible(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodResizePending && c.Reason == corev1.PodReasonInfeasible && (c.ObservedGeneration == 0 || c.ObservedGeneration >= pod.Generation)
	})
}

// RequestsChanged reports whether a change of the pod's status has changed its Requests.
func RequestsChanged(a, b *corev1.Pod) bool {
	return (mayBeResizing(a) || mayBeResizing(b)) && !resourcelist.Equal(Requests(a), Requests(b))
}

// ForQuota returns what a pod is charged in a ResourceQuota. Even an infeasible resize counts:
// otherwise the next resize would be free, because the condition is still there when it is charged.
func ForQuota(pod *corev1.Pod) (requests, limits corev1.ResourceList) {
	states := resizeStates(pod, true)
	return maxTotal(states, resourcehelper.PodRequests), maxTotal(states, resourcehelper.PodLimits)
}

// maxTotal totals each state on its own, and returns the maximum. The library's UseStatusResources
// would let a newly added spec.resources hide what the containers still hold.
func maxTotal(states []*corev1.Pod, total func(*corev1.Pod, resourcehelper.PodResourcesOptions) corev1.ResourceList) corev1.ResourceList {
	out := total(states[0], resourcehelper.PodResourcesOptions{})
	for _, state := range states[1:] {
		for name, amount := range total(state, resourcehelper.PodResourcesOptions{}) {
			if amount.Cmp(out[name]) > 0 {
				out[name] = amount
			}
		}
	}
	return out
}

// resizeStates returns pods whose specs have the applied, the allocated and optionally the desired
// resources.
func resizeStates(pod *corev1.Pod, desired bool) []*corev1.Pod {
	if !mayBeResizing(pod) {
		return []*corev1.Pod{pod}
	}
	applied, allocated := &corev1.Pod{Spec: pod.Spec}, &corev1.Pod{Spec: pod.Spec}
	applied.Spec.Resources, allocated.Spec.Resources = pod.Status.Resources, &corev1.ResourceRequirements{Requests: pod.Status.AllocatedResources}
	applied.Spec.Containers, allocated.Spec.Containers = reportedContainers(pod.Spec.Containers, pod.Status.ContainerStatuses)
	applied.Spec.InitContainers, allocated.Spec.InitContainers = reportedContainers(pod.Spec.InitContainers, pod.Status.InitContainerStatuses)
	if desired {
		return []*corev1.Pod{pod, applied, allocated}
	}
	return []*corev1.Pod{applied, allocated}
}

// reportedContainers copies containers with the resources in their statuses. Allocations have no limits.
func reportedContainers(specs []corev1.Container, statuses []corev1.ContainerStatus) (applied, allocated []corev1.Container) {
	applied, allocated = slices.Clone(specs), slices.Clone(specs)
	for i := range specs {
		allocated[i].Resources.Limits = nil
		for j := range statuses {
			if s := &statuses[j]; s.Name == specs[i].Name && s.Resources != nil {
				applied[i].Resources, allocated[i].Resources.Requests = *s.Resources, s.AllocatedResources
			}
		}
	}
	return applied, allocated
}

// mayBeResizing reports whether the status may show other resources than the spec.
func mayBeResizing(pod *corev1.Pod) bool {
	added := podspec.HasResources(&pod.Spec) // unless the status has them too
	differ := func(specs []corev1.Container, statuses []corev1.ContainerStatus) bool {
		for i := range min(len(specs), len(statuses)) {
			want, s := &specs[i].Resources, &statuses[i]
			if s.Resources != nil && (added || s.Name != specs[i].Name || !resourcelist.Equal(want.Requests, s.AllocatedResources) ||
				!resourcelist.Equal(want.Requests, s.Resources.Requests) || !resourcelist.Equal(want.Limits, s.Resources.Limits)) {
				return true
			}
		}
		return false
	}
	return pod.Generation > 1 && (pod.Status.Resources != nil ||
		differ(pod.Spec.Containers, pod.Status.ContainerStatuses) || differ(pod.Spec.InitContainers, pod.Status.InitContainerStatuses))
}
