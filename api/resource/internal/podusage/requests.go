package podusage

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcehelper "k8s.io/component-helpers/resource"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
)

// PodRequests is what a pod takes of its node. During a resize that is the largest of the desired,
// allocated and applied requests; the desired ones of an infeasible resize do not count.
func PodRequests(pod *corev1.Pod) corev1.ResourceList {
	return largest(sizesOf(pod, !isInfeasible(pod)), resourcehelper.PodRequests)
}

// isInfeasible ignores the condition of an earlier resize: the node may accept the present one.
func isInfeasible(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodResizePending && c.Reason == corev1.PodReasonInfeasible && (c.ObservedGeneration == 0 || c.ObservedGeneration >= pod.Generation)
	})
}

// RequestsChanged reports whether a change of the pod's status has changed its PodRequests.
func RequestsChanged(a, b *corev1.Pod) bool {
	return (resizing(a) || resizing(b)) && !resourcelist.SameAmounts(PodRequests(a), PodRequests(b))
}

// QuotaAmounts is what a pod takes of a quota. Even an infeasible resize counts: otherwise the
// next resize would be free, because the condition is still there when it is charged.
func QuotaAmounts(pod *corev1.Pod) (requests, limits corev1.ResourceList) {
	sizes := sizesOf(pod, true)
	return largest(sizes, resourcehelper.PodRequests), largest(sizes, resourcehelper.PodLimits)
}

// largest totals each size on its own. The library's UseStatusResources would let a newly added
// spec.resources hide what the containers still hold.
func largest(sizes []*corev1.Pod, total func(*corev1.Pod, resourcehelper.PodResourcesOptions) corev1.ResourceList) corev1.ResourceList {
	out := total(sizes[0], resourcehelper.PodResourcesOptions{})
	for _, size := range sizes[1:] {
		for name, amount := range total(size, resourcehelper.PodResourcesOptions{}) {
			if amount.Cmp(out[name]) > 0 {
				out[name] = amount
			}
		}
	}
	return out
}

// sizesOf returns pods whose specs have the applied, the allocated and, if asked, the desired size.
func sizesOf(pod *corev1.Pod, desired bool) []*corev1.Pod {
	if !resizing(pod) {
		return []*corev1.Pod{pod}
	}
	applied, allocated := &corev1.Pod{Spec: pod.Spec}, &corev1.Pod{Spec: pod.Spec}
	applied.Spec.Resources, allocated.Spec.Resources = pod.Status.Resources, &corev1.ResourceRequirements{Requests: pod.Status.AllocatedResources}
	applied.Spec.Containers, allocated.Spec.Containers = reportedSizes(pod.Spec.Containers, pod.Status.ContainerStatuses)
	applied.Spec.InitContainers, allocated.Spec.InitContainers = reportedSizes(pod.Spec.InitContainers, pod.Status.InitContainerStatuses)
	if desired {
		return []*corev1.Pod{pod, applied, allocated}
	}
	return []*corev1.Pod{applied, allocated}
}

// reportedSizes copies containers with the resources in their statuses. Allocations have no limits.
func reportedSizes(specs []corev1.Container, statuses []corev1.ContainerStatus) (applied, allocated []corev1.Container) {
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

// resizing reports whether the status may show other resources than the spec.
func resizing(pod *corev1.Pod) bool {
	added := podspec.HasPodResources(&pod.Spec) // unless the status has them too
	differ := func(specs []corev1.Container, statuses []corev1.ContainerStatus) bool {
		for i := range min(len(specs), len(statuses)) {
			want, s := &specs[i].Resources, &statuses[i]
			if s.Resources != nil && (added || s.Name != specs[i].Name || !resourcelist.SameAmounts(want.Requests, s.AllocatedResources) ||
				!resourcelist.SameAmounts(want.Requests, s.Resources.Requests) || !resourcelist.SameAmounts(want.Limits, s.Resources.Limits)) {
				return true
			}
		}
		return false
	}
	return pod.Generation > 1 && (pod.Status.Resources != nil ||
		differ(pod.Spec.Containers, pod.Status.ContainerStatuses) || differ(pod.Spec.InitContainers, pod.Status.InitContainerStatuses))
}
