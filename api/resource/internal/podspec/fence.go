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
	// The heartbeats of a node follow the shortest of its pods.
	shortestFence = 4 * time.Second
	longestFence  = time.Hour
)

// FenceAfter is how long the pod runs on without contact to the servers; 0: it is not
// fenced, and runs on for ever.
func FenceAfter(pod *corev1.Pod) time.Duration {
	d, err := time.ParseDuration(pod.Annotations[wire.AnnotationFence])
	if err != nil || d < shortestFence {
		return 0
	}
	return d
}

// validateFence checks the annotation of a pod or of a template, and what else would keep a
// fenced pod from ending in time.
func validateFence(m *metav1.ObjectMeta, spec *corev1.PodSpec, meta, path *field.Path) field.ErrorList {
	text, fenced := m.Annotations[wire.AnnotationFence]
	if !fenced {
		return nil
	}
	var errs field.ErrorList
	if d, err := time.ParseDuration(text); err != nil || d < shortestFence || d > longestFence {
		errs = append(errs, field.Invalid(meta.Child("annotations").Key(wire.AnnotationFence), text,
			fmt.Sprintf("must be a duration from %v to %v, such as 30s", shortestFence, longestFence)))
	}
	if spec.HostPID {
		errs = append(errs, field.Forbidden(path.Child("hostPID"), "a fenced pod needs its own PID namespace"))
	}
	if ptr.Deref(spec.TerminationGracePeriodSeconds, 1) == 0 {
		errs = append(errs, field.Invalid(path.Child("terminationGracePeriodSeconds"), 0, "must be greater than 0 for a fenced pod"))
	}
	return errs
}

// NoFence refuses the annotation in a template whose pods have no names that stay: nothing
// says which of them is a second copy of which.
func NoFence(m *metav1.ObjectMeta, meta *field.Path) field.ErrorList {
	if _, fenced := m.Annotations[wire.AnnotationFence]; !fenced {
		return nil
	}
	return field.ErrorList{field.Forbidden(meta.Child("annotations").Key(wire.AnnotationFence), "only pods of a StatefulSet and pods without an owner can be fenced")}
}
