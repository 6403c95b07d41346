package volumeutil

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// isCSIDriver tells CSI drivers from other provisioners.
func isCSIDriver(w *plan.World, provisioner string) bool {
	key := fsm.Key{Resource: res.CSIDrivers, Name: provisioner}
	return w.View.Get(key) != nil || w.Index().Count(index.Uses(res.CSINodes, key), 1) > 0
}

// AttachedVolume returns the name of an attachment's CSI volume, or "".
func AttachedVolume(w *plan.World, a *storagev1.VolumeAttachment) string {
	if name := a.Annotations[index.AnnotationAttachedVolume]; name != "" {
		return name
	}
	return index.CSIVolumeName(plan.Lookup[*corev1.PersistentVolume](w, res.Volumes, "", ptr.Deref(a.Spec.Source.PersistentVolumeName, "")))
}

// AttachRequired is true for a driver without a CSIDriver, as in Kubernetes.
func (s *Cache) AttachRequired(driver string) bool {
	d := s.CsiDriver(driver)
	return d == nil || ptr.Deref(d.Spec.AttachRequired, true)
}

// AllowsOneNode reports whether the volume's access modes allow only one node at a time.
func AllowsOneNode(source *corev1.PersistentVolume) bool {
	return !slices.Contains(source.Spec.AccessModes, corev1.ReadWriteMany) && !slices.Contains(source.Spec.AccessModes, corev1.ReadOnlyMany)
}

// MountGrant takes the place of the VolumeAttachment for a single-node volume whose driver has
// attachRequired: false. It is NODE/EPOCH.REVISION, so no two grants are equal, and an agent can
// tell that the volume has been elsewhere.
type MountGrant string

// Parse returns the grant's node and restore epoch.
func (g MountGrant) Parse() (node, epoch string) {
	node, serial, _ := strings.Cut(string(g), "/")
	epoch, _, _ = strings.Cut(serial, ".")
	return node, epoch
}

// Node returns the node that may mount the volume.
func (g MountGrant) Node() string {
	node, _ := g.Parse()
	return node
}

// GrantOf returns the mount grant of a volume, or "".
func GrantOf(source *corev1.PersistentVolume) MountGrant {
	return MountGrant(source.Annotations[wire.AnnotationMountGrant])
}
