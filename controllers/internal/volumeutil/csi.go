package volumeutil

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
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

// AttachmentKey has the name under which agents and kubelets look for an attachment.
func AttachmentKey(driver, handle, node string) fsm.Key {
	return fsm.Key{Resource: res.Attachments, Name: fmt.Sprintf("csi-%x", sha256.Sum256([]byte(handle+driver+node)))}
}

// HeldByAttacher reports whether an attachment or a PersistentVolume has the external-attacher's finalizer.
// The attacher adds it to both before it calls ControllerPublishVolume, and never for a driver without that call.
func HeldByAttacher(obj metav1.Object) bool {
	return slices.ContainsFunc(obj.GetFinalizers(), func(f string) bool { return strings.HasPrefix(f, "external-attacher/") })
}

// DetachCutsOff reports whether a node without an attachment of the volume cannot write to it. The
// PersistentVolume's finalizer outlasts the attachments.
func (s *Cache) DetachCutsOff(source *corev1.PersistentVolume) bool {
	return source.Spec.CSI != nil && s.AttachRequired(source.Spec.CSI.Driver) && AllowsOneNode(source) && HeldByAttacher(source)
}

// IsUnmounted reports whether a node's agent has unmounted a single-node CSI volume, and its grant there has ended.
// Without an attachment, that agent does not mount the volume again, whatever the driver can enforce.
func (s *Cache) IsUnmounted(source *corev1.PersistentVolume, node *corev1.Node) bool {
	isReliable := nodefeature.OwnAgent(node) && hasCurrentStatus(s.World, node)
	isInUse := slices.Contains(node.Status.VolumesInUse, corev1.UniqueVolumeName(index.CSIVolumeName(source)))
	isGranted := GrantOf(source).Node() == node.Name
	return isReliable && AllowsOneNode(source) && !isInUse && !isGranted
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
