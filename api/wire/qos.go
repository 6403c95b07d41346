package wire

import corev1 "k8s.io/api/core/v1"

// QOSClass returns the quality of service class of a pod: by its pod-level CPU and memory if it sets
// any resources there, else by those of its containers. The spec must be defaulted, because a
// limit without an equal request is Burstable. Servers store the class in the status of each new pod.
func QOSClass(spec *corev1.PodSpec) corev1.PodQOSClass {
	guaranteed, bestEffort := true, true
	visit := func(r *corev1.ResourceRequirements) {
		for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
			request, limit := r.Requests[name], r.Limits[name]
			bestEffort = bestEffort && request.IsZero() && limit.IsZero()
			guaranteed = guaranteed && !limit.IsZero() && request.Cmp(limit) == 0
		}
	}
	if r := spec.Resources; r != nil && len(r.Requests)+len(r.Limits) > 0 {
		visit(r)
	} else {
		for _, containers := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
			for i := range containers {
				visit(&containers[i].Resources)
			}
		}
	}
	switch {
	case bestEffort:
		return corev1.PodQOSBestEffort
	case guaranteed:
		return corev1.PodQOSGuaranteed
	}
	return corev1.PodQOSBurstable
}
