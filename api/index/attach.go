package index

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
)

// AnnotationAttachedVolume on a VolumeAttachment is the CSIVolumeName of its volume. It outlives
// the PersistentVolume.
const AnnotationAttachedVolume = "shepherd.io/volume"

// Sets for CSI.
var (
	// CSIVolumes are the PersistentVolumes of CSI drivers.
	CSIVolumes = term("CSI volumes")
	// NodesWithAttachments are the nodes whose status lists attached volumes.
	NodesWithAttachments = term("nodes with attachments")
)

// CSIVolumeName is the name of a volume in a Node's status; "" if it has no CSI driver.
func CSIVolumeName(v *corev1.PersistentVolume) string {
	if v == nil || v.Spec.CSI == nil {
		return ""
	}
	return "kubernetes.io/csi/" + v.Spec.CSI.Driver + "^" + v.Spec.CSI.VolumeHandle
}

// OfCSIVolume is the PersistentVolumes or VolumeAttachments of a CSIVolumeName, or the nodes that
// report it in use.
func OfCSIVolume(resource, name string) Term { return term("CSI volume", resource, name) }

// ClaimingOn is the pods on a node that use PersistentVolumeClaims and have not finished.
func ClaimingOn(node string) Term { return term("claiming", node) }

// csi adds what the attach controller, the binder and the scheduler look up.
func (e *entry) csi(obj runtime.Object) {
	switch o := obj.(type) {
	case *corev1.Pod:
		if o.Spec.NodeName != "" && !wire.PodFinished(o) && len(wire.PodClaims(o)) > 0 {
			e.add(ClaimingOn(o.Spec.NodeName))
		}
	case *corev1.Node:
		e.addIf(len(o.Status.VolumesAttached) > 0, NodesWithAttachments)
		for _, name := range o.Status.VolumesInUse {
			e.add(OfCSIVolume(nodes, string(name)))
		}
	case *corev1.PersistentVolume:
		if name := CSIVolumeName(o); name != "" {
			e.terms = append(e.terms, CSIVolumes, OfCSIVolume(volumes, name))
		}
	case *storagev1.VolumeAttachment:
		e.uses(nodes, "", o.Spec.NodeName)
		if name := o.Annotations[AnnotationAttachedVolume]; name != "" {
			e.add(OfCSIVolume(e.key.Resource, name))
		} else {
			e.uses(volumes, "", ptr.Deref(o.Spec.Source.PersistentVolumeName, ""))
		}
	case *storagev1.CSINode:
		for _, driver := range o.Spec.Drivers {
			e.uses("csidrivers.storage.k8s.io", "", driver.Name)
		}
	case *storagev1.CSIStorageCapacity:
		e.uses("storageclasses.storage.k8s.io", "", o.StorageClassName)
	}
}
