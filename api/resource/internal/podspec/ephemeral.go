package podspec

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// forbidEphemeralContainers rejects ephemeral containers in a new pod or a template.
func forbidEphemeralContainers(s *corev1.PodSpec, path *field.Path) field.ErrorList {
	if len(s.EphemeralContainers) == 0 {
		return nil
	}
	return field.ErrorList{field.Forbidden(path.Child("ephemeralContainers"), "cannot be set on create; use the ephemeralcontainers subresource, as kubectl debug does")}
}

// ValidateEphemeralUpdate checks the ephemeral containers of n. Those of o must be kept unchanged.
func ValidateEphemeralUpdate(n, o *corev1.Pod) field.ErrorList {
	containers, at := n.Spec.EphemeralContainers, specPath.Child("ephemeralContainers")
	var errs field.ErrorList
	for _, old := range o.Spec.EphemeralContainers {
		kept := slices.ContainsFunc(containers, func(c corev1.EphemeralContainer) bool { return apiequality.Semantic.DeepEqual(c, old) })
		if !kept {
			errs = append(errs, field.Forbidden(at, fmt.Sprintf("existing ephemeral containers %q may not be removed or changed", old.Name)))
		}
	}
	volumes, _ := validateVolumes(o.Spec.Volumes, specPath.Child("volumes")) // they cannot change, so their errors do not count
	names := map[string]bool{}
	EachContainer(&n.Spec, func(c *corev1.Container) { names[c.Name] = true })
	for i := range containers {
		c, path := corev1.Container(containers[i].EphemeralContainerCommon), at.Index(i)
		target := containers[i].TargetContainerName
		if target != "" && !slices.ContainsFunc(o.Spec.Containers, func(c corev1.Container) bool { return c.Name == target }) {
			errs = append(errs, field.NotFound(path.Child("targetContainerName"), target))
		}
		errs = append(errs, validate.Invalid(c.Name, validation.IsDNS1123Label(c.Name), path.Child("name"))...)
		if names[c.Name] {
			errs = append(errs, field.Duplicate(path.Child("name"), c.Name))
		}
		names[c.Name] = true
		errs = append(errs, validateContainer(&c, volumes, o.Spec.HostNetwork, path)...)
	}
	return errs
}
