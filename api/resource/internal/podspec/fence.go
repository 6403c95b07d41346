package podspec

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// The limits of the fence timeout. A node's heartbeat interval follows the shortest timeout of its pods.
	minFenceTimeout = 4 * time.Second
	maxFenceTimeout = time.Hour
)

// FenceAfter returns the fence timeout of a pod, or 0 if it is not fenced.
func FenceAfter(pod *corev1.Pod) time.Duration {
	d, err := time.ParseDuration(pod.Annotations[wire.AnnotationFence])
	if err != nil || d < minFenceTimeout {
		return 0
	}
	return d
}

// validateFence checks the fence annotation of a pod or template, and rejects fields that would keep a
// fenced pod from stopping in time.
func validateFence(m *metav1.ObjectMeta, spec *corev1.PodSpec, meta, path *field.Path) field.ErrorList {
	text, fenced := m.Annotations[wire.AnnotationFence]
	if !fenced {
		return nil
	}
	var errs field.ErrorList
	if d, err := time.ParseDuration(text); err != nil || d < minFenceTimeout || d > maxFenceTimeout {
		errs = append(errs, field.Invalid(meta.Child("annotations").Key(wire.AnnotationFence), text,
			fmt.Sprintf("must be a duration from %v to %v, such as 30s", minFenceTimeout, maxFenceTimeout)))
	}
	if spec.HostPID {
		errs = append(errs, field.Forbidden(path.Child("hostPID"), "a fenced pod needs its own PID namespace"))
	}
	if ptr.Deref(spec.TerminationGracePeriodSeconds, 1) == 0 {
		errs = append(errs, field.Invalid(path.Child("terminationGracePeriodSeconds"), 0, "must be greater than 0 for a fenced pod"))
	}
	return errs
}

// ForbidFence rejects the fence annotation. It is for templates whose controller does not wait for a fenced
// pod's end before it starts another.
func ForbidFence(m *metav1.ObjectMeta, meta *field.Path) field.ErrorList {
	if _, fenced := m.Annotations[wire.AnnotationFence]; !fenced {
		return nil
	}
	return field.ErrorList{field.Forbidden(meta.Child("annotations").Key(wire.AnnotationFence), "pods of a DaemonSet or a Job cannot be fenced")}
}
