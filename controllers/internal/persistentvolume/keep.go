package persistentvolume

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// maxAbandoned limits controller.abandoned.
const maxAbandoned = 4096

// recordDeleted remembers a deleted claim whose provisioner may still deliver a volume.
func (st *controller) recordDeleted(c *corev1.PersistentVolumeClaim) {
	if c.Spec.VolumeName != "" || slices.Contains(st.abandoned, c.UID) {
		return
	}
	if len(st.abandoned) == maxAbandoned {
		st.abandoned = st.abandoned[1:]
	}
	st.abandoned = append(st.abandoned, c.UID)
}

// reasonToKeep says why a volume may be needed although no claim is bound to it, or is "". namesake
// is the claim that has the name in its claimRef now, or nil.
//
// A missing UID proves that the claim was deleted only if both were bound in this cluster. Objects
// that are created from an export get new UIDs, and the policy Delete would erase what they restore.
// A volume that its provisioner delivers too late looks the same. So an unbound volume is released
// only if its claim is known never to have used it: that claim has another volume, or was deleted
// without one. A new leader has forgotten the deleted claims, which costs an empty volume, not data.
func (s *pass) reasonToKeep(v *corev1.PersistentVolume, namesake *corev1.PersistentVolumeClaim) string {
	ref := v.Spec.ClaimRef
	switch {
	case v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete:
	case v.Status.Phase == corev1.VolumeReleased && !isOwnData(v): // its provisioner has taken over
	case namesake == nil && isOwnData(v) && len(s.RunningPods(types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name})) > 0:
		return "a pod still uses it" // the claim's finalizer was removed by hand
	case namesake != nil && namesake.Spec.VolumeName == v.Name:
		return "a new claim of that name asks for it"
	case namesake != nil && namesake.UID == ref.UID, slices.Contains(s.abandoned, ref.UID):
	case v.Status.Phase == corev1.VolumePending, v.Status.Phase == corev1.VolumeAvailable:
		return "it was never bound to that claim here, and may have imported data"
	}
	return ""
}
