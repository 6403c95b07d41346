package volumeutil

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
)

// RefersTo says whether the volume is bound to the claim, or reserved for it.
func RefersTo(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	ref := v.Spec.ClaimRef
	return ref != nil && ref.Namespace == c.Namespace && ref.Name == c.Name && (ref.UID == "" || ref.UID == c.UID)
}

// DelaysBinding says whether the claim's volume is chosen together with the node of the first pod.
func (s *Cache) DelaysBinding(c *corev1.PersistentVolumeClaim) bool {
	return WaitsForConsumer(s.Class(resource.ClassOfClaim(c)))
}

// WaitsForConsumer reports whether a class has the binding mode WaitForFirstConsumer. It may be
// nil.
func WaitsForConsumer(class *storagev1.StorageClass) bool {
	return class != nil && ptr.Deref(class.VolumeBindingMode, storagev1.VolumeBindingImmediate) == storagev1.VolumeBindingWaitForFirstConsumer
}

// IsReservedByName reports whether an administrator has reserved the volume for a claim of this name.
func IsReservedByName(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) bool {
	return RefersTo(v, c) && v.Spec.ClaimRef.UID == ""
}

// Match returns the volume that is reserved for the claim, wherever that is. Otherwise, unless only that one is
// asked for, it returns the free volume that fits best. With a node, a free volume can be used there.
func (s *Cache) Match(c *corev1.PersistentVolumeClaim, node *corev1.Node, reserved bool) *corev1.PersistentVolume {
	usable := func(v *corev1.PersistentVolume) bool { return !s.Taken[v.Name] && Mismatch(v, c) == "" }
	for _, v := range s.withClaimRef(c) {
		if RefersTo(v, c) && usable(v) {
			return v
		}
	}
	// A free volume lacks the data of a source. And one that a provisioner is creating would be left over.
	needsSourceData := HasDataSource(c) && c.Spec.Selector == nil
	if reserved || needsSourceData || s.Provisioning(c) {
		return nil
	}
	var best *corev1.PersistentVolume
	for _, v := range s.Volumes(index.FreeVolumes) {
		available := v.Status.Phase == corev1.VolumeAvailable || v.Status.Phase == corev1.VolumePending
		if !available {
			continue
		}
		reachable := node == nil || s.NodeMatcher(v)(node)
		if !reachable || !usable(v) || !selectorMatches(c, v) {
			continue
		}
		if best == nil || wastesLess(v, best, node == nil) {
			best = v
		}
	}
	return best
}

// wastesLess prefers the smaller volume. A binding without a node first prefers fewer access modes, as in Kubernetes.
func wastesLess(a, b *corev1.PersistentVolume, modesFirst bool) bool {
	if modesFirst && len(a.Spec.AccessModes) != len(b.Spec.AccessModes) {
		return len(a.Spec.AccessModes) < len(b.Spec.AccessModes)
	}
	return a.Spec.Capacity.Storage().Cmp(*b.Spec.Capacity.Storage()) < 0
}

// HasDataSource reports whether the claim asks for a volume with initial data.
func HasDataSource(c *corev1.PersistentVolumeClaim) bool {
	return c.Spec.DataSource != nil || c.Spec.DataSourceRef != nil
}

// Provisioning reports whether a CSI driver was asked for a volume on a chosen node.
func (s *Cache) Provisioning(c *corev1.PersistentVolumeClaim) bool {
	return c.Annotations[AnnotationSelectedNode] != "" && s.IsCSI(c.Annotations[AnnotationProvisioner])
}

// Mismatch says why the volume cannot be what the claim asks for, or "".
func Mismatch(v *corev1.PersistentVolume, c *corev1.PersistentVolumeClaim) string {
	wanted := c.Spec.Resources.Requests[corev1.ResourceStorage]
	missing := slices.ContainsFunc(c.Spec.AccessModes, func(m corev1.PersistentVolumeAccessMode) bool {
		return !slices.Contains(v.Spec.AccessModes, m)
	})
	problem := ""
	switch {
	case v.DeletionTimestamp != nil:
		problem = "it is being deleted"
	case v.Spec.Capacity.Storage().Cmp(wanted) < 0:
		problem = "requested PV is too small"
	case v.Spec.StorageClassName != resource.ClassOfClaim(c) && !IsReservedByName(v, c):
		problem = "storageClassName does not match"
	case ptr.Deref(v.Spec.VolumeMode, corev1.PersistentVolumeFilesystem) != ptr.Deref(c.Spec.VolumeMode, corev1.PersistentVolumeFilesystem):
		problem = "incompatible volumeMode"
	case ptr.Deref(v.Spec.VolumeAttributesClassName, "") != ptr.Deref(c.Spec.VolumeAttributesClassName, ""):
		problem = "volumeAttributesClassName does not match"
	case missing:
		problem = "incompatible accessMode"
	default:
		return ""
	}
	return fmt.Sprintf("Cannot bind to requested volume %q: %s", v.Name, problem)
}

// selectorMatches says whether the labels of a volume are what the claim selects.
func selectorMatches(c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) bool {
	if c.Spec.Selector == nil {
		return true
	}
	selector, err := metav1.LabelSelectorAsSelector(c.Spec.Selector)
	return err == nil && selector.Matches(labels.Set(v.Labels)) // validation has rejected those with an error
}

// ClaimRef returns the reference from a volume to its claim.
func ClaimRef(c *corev1.PersistentVolumeClaim) *corev1.ObjectReference {
	return &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: c.Namespace, Name: c.Name, UID: c.UID}
}

// NeedsCSI names what the claim asks for that a local directory cannot give, or returns "".
func NeedsCSI(c *corev1.PersistentVolumeClaim) string {
	source := ptr.Deref(c.Spec.DataSourceRef, corev1.TypedObjectReference{}).Kind
	if c.Spec.DataSource != nil {
		source = c.Spec.DataSource.Kind
	}
	switch {
	case ptr.Deref(c.Spec.VolumeMode, "") == corev1.PersistentVolumeBlock:
		return "volumeMode Block"
	case ptr.Deref(c.Spec.VolumeAttributesClassName, "") != "":
		return "volumeAttributesClassName"
	case source == "PersistentVolumeClaim" || source == "VolumeSnapshot":
		return "a " + source + " as dataSource"
	}
	return ""
}
