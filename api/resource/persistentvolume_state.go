package resource

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/volume/handover"
)

// initVolumeState lets a local volume from an administrator's own manifest start empty. One that names
// a provisioner comes with its state, or from an export, and then it has had data.
func initVolumeState(v *corev1.PersistentVolume) {
	provisioned := v.Annotations["pv.kubernetes.io/provisioned-by"] != ""
	if IsLocalData(v) && !provisioned && handover.VolumeStateOf(v.Annotations) == "" {
		setVolumeState(v, handover.VolumeNew)
	}
}

// updateVolumeState follows a move of a local volume.
func updateVolumeState(v, old *corev1.PersistentVolume) {
	if !IsLocalData(v) {
		return
	}
	from := v.Annotations[handover.MovedFrom]
	hasMoved := from != old.Annotations[handover.MovedFrom] || NodeOfVolume(v) != NodeOfVolume(old)
	if hasMoved && from != "" { // the state and the directory were those on the previous machine
		setVolumeState(v, handover.VolumeUnchecked)
		delete(v.Annotations, handover.AnnotationVolumeDirectory)
	}
}

func setVolumeState(v *corev1.PersistentVolume, state handover.VolumeState) {
	metav1.SetMetaDataAnnotation(&v.ObjectMeta, handover.AnnotationVolumeState, string(state))
	delete(v.Annotations, handover.AnnotationVolumeProblem)
}
