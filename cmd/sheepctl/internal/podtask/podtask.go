// Package podtask tells pods that run a task from those that run until they are deleted.
package podtask

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// MayEnd reports whether the restart policy of the pod, or of one of its app containers, is not
// Always. An exit is then no fault, and a second run may repeat work that was done.
func MayEnd(spec *corev1.PodSpec) bool {
	isTask := func(c corev1.Container) bool {
		return c.RestartPolicy != nil && *c.RestartPolicy != corev1.ContainerRestartPolicyAlways
	}
	return spec.RestartPolicy != corev1.RestartPolicyAlways || slices.ContainsFunc(spec.Containers, isTask)
}
