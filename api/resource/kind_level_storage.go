package resource

import (
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/volumespec"
	"github.com/shepherd-project/shepherd/fsm"
)

// CheckStorageLevel returns an error if a write introduces a storage field that an older leader
// would ignore. old is nil for a create.
func CheckStorageLevel(v *fsm.View, obj, old runtime.Object) error {
	if v.Level() >= fsm.LevelVolumes {
		return nil
	}
	name := csiFieldOf(obj)
	if name == "" || name == csiFieldOf(old) {
		return nil
	}
	return fmt.Errorf("%s cannot be used until every server is upgraded: it needs command level %d and the cluster is at level %d; "+
		"`sheepctl cluster status` shows which servers are behind", name, fsm.LevelVolumes, v.Level())
}

// csiFieldOf names the first field of an object that came with CSI, or "".
func csiFieldOf(obj runtime.Object) string {
	switch o := obj.(type) {
	case *corev1.PersistentVolume:
		if o.Spec.CSI != nil {
			return "spec.csi"
		}
		if volumespec.IsBlock(o.Spec.VolumeMode) {
			return "volumeMode: Block"
		}
	case *corev1.PersistentVolumeClaim:
		return CSIFieldOfClaim(&o.Spec)
	case *corev1.ResourceQuota:
		if hasScope(o, corev1.ResourceQuotaScopeVolumeAttributesClass) {
			return "scope VolumeAttributesClass"
		}
	case *corev1.Pod:
		return csiFieldOfPod(&o.Spec)
	case *appsv1.StatefulSet:
		for i := range o.Spec.VolumeClaimTemplates {
			if name := CSIFieldOfClaim(&o.Spec.VolumeClaimTemplates[i].Spec); name != "" {
				return name
			}
		}
	}
	if template, _ := podspec.TemplateOf(obj); template != nil {
		return csiFieldOfPod(&template.Spec)
	}
	return ""
}

// CSIFieldOfClaim names the first field of a claim that the local provisioner cannot honor, or "".
func CSIFieldOfClaim(s *corev1.PersistentVolumeClaimSpec) string {
	switch {
	case volumespec.IsBlock(s.VolumeMode):
		return "volumeMode: Block"
	case volumespec.DataSourceOf(s) != nil || s.DataSourceRef != nil:
		return "dataSource"
	case ptr.Deref(s.VolumeAttributesClassName, "") != "":
		return "volumeAttributesClassName"
	}
	return ""
}

// csiFieldOfPod looks at claim templates. CheckFeatures covers the pod's own fields.
func csiFieldOfPod(s *corev1.PodSpec) string {
	for i := range s.Volumes {
		if e := s.Volumes[i].Ephemeral; e != nil && e.VolumeClaimTemplate != nil {
			if name := CSIFieldOfClaim(&e.VolumeClaimTemplate.Spec); name != "" {
				return name
			}
		}
	}
	return ""
}
