package podusage

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// Shape reduces a pod to the fields that Requests, ForQuota and quota scopes read. It shares memory
// with the pod.
func Shape(pod *corev1.Pod) *corev1.Pod {
	strip := func(containers []corev1.Container) []corev1.Container {
		out := make([]corev1.Container, len(containers))
		for i := range containers {
			out[i].Resources, out[i].RestartPolicy = containers[i].Resources, containers[i].RestartPolicy
		}
		return out
	}
	spec := &pod.Spec
	shape := &corev1.Pod{Spec: corev1.PodSpec{
		Containers: strip(spec.Containers), InitContainers: strip(spec.InitContainers), Resources: spec.Resources, Overhead: spec.Overhead,
		Priority: spec.Priority, PriorityClassName: spec.PriorityClassName, ActiveDeadlineSeconds: spec.ActiveDeadlineSeconds,
	}}
	shape.DeletionTimestamp, shape.DeletionGracePeriodSeconds = pod.DeletionTimestamp, pod.DeletionGracePeriodSeconds
	if mayBeResizing(pod) {
		addResizeToShape(shape, pod)
	}
	if HasCrossNamespaceAffinity(spec.Affinity) {
		shape.Spec.Affinity = spec.Affinity
	}
	if wire.PodFinished(pod) {
		shape.Status.Phase = corev1.PodSucceeded
	}
	return shape
}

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

// HasCrossNamespaceAffinity reports whether a pod affinity or anti-affinity term selects namespaces.
func HasCrossNamespaceAffinity(a *corev1.Affinity) bool {
	if a == nil {
		return false
	}
	var terms []corev1.PodAffinityTerm
	add := func(required []corev1.PodAffinityTerm, preferred []corev1.WeightedPodAffinityTerm) {
		terms = append(terms, required...)
		for _, p := range preferred {
			terms = append(terms, p.PodAffinityTerm)
		}
	}
	if with := a.PodAffinity; with != nil {
		add(with.RequiredDuringSchedulingIgnoredDuringExecution, with.PreferredDuringSchedulingIgnoredDuringExecution)
	}
	if away := a.PodAntiAffinity; away != nil {
		add(away.RequiredDuringSchedulingIgnoredDuringExecution, away.PreferredDuringSchedulingIgnoredDuringExecution)
	}
	return slices.ContainsFunc(terms, func(t corev1.PodAffinityTerm) bool { return len(t.Namespaces) > 0 || t.NamespaceSelector != nil })
}
