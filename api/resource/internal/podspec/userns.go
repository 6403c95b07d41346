package podspec

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"
)

// validateUserNamespace rejects what no node can provide to a pod with hostUsers: false.
func validateUserNamespace(s *corev1.PodSpec, path *field.Path) (errs field.ErrorList) {
	mapped := func(id *int64, at *field.Path) {
		if ptr.Deref(id, 0) > 65535 {
			errs = append(errs, field.Invalid(at, *id, "must be between 0 and 65535 when `hostUsers` is false"))
		}
	}
	if c, at := s.SecurityContext, path.Child("securityContext"); c != nil {
		mapped(c.RunAsUser, at.Child("runAsUser"))
		mapped(c.RunAsGroup, at.Child("runAsGroup"))
		mapped(c.FSGroup, at.Child("fsGroup"))
		for i := range c.SupplementalGroups {
			mapped(&c.SupplementalGroups[i], at.Child("supplementalGroups").Index(i))
		}
	}
	container := func(c *corev1.Container, at *field.Path) {
		if sc := c.SecurityContext; sc != nil {
			mapped(sc.RunAsUser, at.Child("securityContext", "runAsUser"))
			mapped(sc.RunAsGroup, at.Child("securityContext", "runAsGroup"))
		}
		if len(c.VolumeDevices) > 0 {
			errs = append(errs, field.Forbidden(at.Child("volumeDevices"), "when `hostUsers` is false"))
		}
		for i := range c.VolumeMounts {
			if ptr.Deref(c.VolumeMounts[i].MountPropagation, "") == corev1.MountPropagationBidirectional {
				errs = append(errs, field.Forbidden(at.Child("volumeMounts").Index(i).Child("mountPropagation"), "may not be Bidirectional when `hostUsers` is false"))
			}
		}
	}
	for i := range s.InitContainers {
		container(&s.InitContainers[i], path.Child("initContainers").Index(i))
	}
	for i := range s.Containers {
		container(&s.Containers[i], path.Child("containers").Index(i))
	}
	for i := range s.EphemeralContainers {
		container((*corev1.Container)(&s.EphemeralContainers[i].EphemeralContainerCommon), path.Child("ephemeralContainers").Index(i))
	}
	return errs
}
