package volumeutil

import (
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// Bind adds the binding of a claim and a volume to a change, and returns the claim as it will be.
//
// Invariant: one command writes both objects, and requires that both are unchanged. So a claim never gets two volumes,
// nor a volume two claims, whichever controller binds them.
func (s *Cache) Bind(
	change *plan.Change, v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim,
) *corev1.PersistentVolumeClaim {
	s.Taken[v.Name] = true
	claim, volume := BoundClaim(c, v), v.DeepCopy()
	if volume.Spec.ClaimRef == nil {
		metav1.SetMetaDataAnnotation(&volume.ObjectMeta, AnnotationBoundByController, "yes")
	}
	volume.Spec.ClaimRef = ClaimRef(c)
	volume.Status.Phase, volume.Status.Reason, volume.Status.Message = corev1.VolumeBound, "", ""
	change.IfLive(v).IfLive(c).Update(v, volume).Update(c, claim)
	return claim
}

// BoundClaim is the claim as it is when it has the volume.
func BoundClaim(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) *corev1.PersistentVolumeClaim {
	claim := c.DeepCopy()
	if c.Spec.VolumeName == "" {
		metav1.SetMetaDataAnnotation(&claim.ObjectMeta, AnnotationBoundByController, "yes")
	}
	metav1.SetMetaDataAnnotation(&claim.ObjectMeta, AnnotationBindCompleted, "yes")
	claim.Spec.VolumeName = v.Name
	delete(claim.Annotations, AnnotationTriedNodes)
	if c.Status.Phase != corev1.ClaimBound { // from then on, a resizer owns these
		claim.Status.Capacity, claim.Status.CurrentVolumeAttributesClassName = usableCapacity(v), v.Spec.VolumeAttributesClassName
	}
	claim.Status.Phase, claim.Status.AccessModes = corev1.ClaimBound, v.Spec.AccessModes
	return claim
}

// usableCapacity is the capacity that a claim gets when it is bound. If that is less than it
// requests, the driver's external-resizer completes the expansion. That resizer also modifies bound
// volumes, and owns that part of a claim's status.
func usableCapacity(v *corev1.PersistentVolume) corev1.ResourceList {
	if size, err := apiresource.ParseQuantity(v.Annotations[AnnotationPreResizeCapacity]); err == nil {
		return corev1.ResourceList{corev1.ResourceStorage: size}
	}
	return v.Spec.Capacity.DeepCopy()
}
