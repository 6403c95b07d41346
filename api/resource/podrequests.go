package resource

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"
)

// podRequests is what a pod takes of its node. During a resize that is the largest of the desired,
// allocated and applied requests; the desired ones of an infeasible resize do not count.
func podRequests(pod *corev1.Pod) corev1.ResourceList {
	return largest(sizesOf(pod, !isInfeasible(pod)), resourcehelper.PodRequests)
}

// isInfeasible ignores the condition of an earlier resize: the node may accept the present one.
func isInfeasible(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodResizePending && c.Reason == corev1.PodReasonInfeasible && (c.ObservedGeneration == 0 || c.ObservedGeneration >= pod.Generation)
	})
}

// requestsChanged reports whether a change of the pod's status has changed its PodRequests.
func requestsChanged(a, b *corev1.Pod) bool {
	return (resizing(a) || resizing(b)) && !sameAmounts(podRequests(a), podRequests(b))
}

// quotaAmounts is what a pod takes of a quota. Even an infeasible resize counts: otherwise the
// next resize would be free, because the condition is still there when it is charged.
func quotaAmounts(pod *corev1.Pod) (requests, limits corev1.ResourceList) {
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
	added := hasPodResources(&pod.Spec) // unless the status has them too
	differ := func(specs []corev1.Container, statuses []corev1.ContainerStatus) bool {
		for i := range min(len(specs), len(statuses)) {
			want, s := &specs[i].Resources, &statuses[i]
			if s.Resources != nil && (added || s.Name != specs[i].Name || !sameAmounts(want.Requests, s.AllocatedResources) ||
				!sameAmounts(want.Requests, s.Resources.Requests) || !sameAmounts(want.Limits, s.Resources.Limits)) {
				return true
			}
		}
		return false
	}
	return pod.Generation > 1 && (pod.Status.Resources != nil ||
		differ(pod.Spec.Containers, pod.Status.ContainerStatuses) || differ(pod.Spec.InitContainers, pod.Status.InitContainerStatuses))
}

func sameAmounts(a, b corev1.ResourceList) bool { return maps.EqualFunc(a, b, resource.Quantity.Equal) }

// addResizeToShape copies what the accounting of a resize reads.
func addResizeToShape(shape, pod *corev1.Pod) {
	strip := func(unnamed, specs []corev1.Container, statuses []corev1.ContainerStatus) (out []corev1.ContainerStatus) {
		for i := range specs {
			unnamed[i].Name = specs[i].Name
		}
		for _, s := range statuses {
			out = append(out, corev1.ContainerStatus{Name: s.Name, Resources: s.Resources, AllocatedResources: s.AllocatedResources})
		}
		return out
	}
	shape.Generation = 2
	shape.Status.Resources, shape.Status.AllocatedResources = pod.Status.Resources, pod.Status.AllocatedResources
	shape.Status.ContainerStatuses = strip(shape.Spec.Containers, pod.Spec.Containers, pod.Status.ContainerStatuses)
	shape.Status.InitContainerStatuses = strip(shape.Spec.InitContainers, pod.Spec.InitContainers, pod.Status.InitContainerStatuses)
	if isInfeasible(pod) {
		shape.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodResizePending, Reason: corev1.PodReasonInfeasible}}
	}
}
