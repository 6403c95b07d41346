package controllers

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
)

// A driver's external-resizer expands and modifies bound volumes, and owns that part of a claim's
// status. This file has what it expects of the cluster.

// annotationPreResizeCapacity is the size of the file system on a volume that has grown.
const annotationPreResizeCapacity = "volume.alpha.kubernetes.io/pre-resize-capacity"

// usableCapacity is what a claim gets when it is bound. If that is less than it requests, the
// resizer completes the expansion.
func usableCapacity(v *corev1.PersistentVolume) corev1.ResourceList {
	if size, err := apiresource.ParseQuantity(v.Annotations[annotationPreResizeCapacity]); err == nil {
		return corev1.ResourceList{corev1.ResourceStorage: size}
	}
	return v.Spec.Capacity.DeepCopy()
}

// reportModification says who has to act on a bound claim's new size or attributes class.
func (s *storagePass) reportModification(p *plan, c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) {
	waits := func(reason, verb string) {
		r := report{source: storageSource, reason: reason, warning: v.Spec.CSI == nil,
			message: fmt.Sprintf("waiting for an external controller to %s this PVC: volume %s has no CSI driver", verb, v.Name)}
		if v.Spec.CSI != nil {
			r.message = fmt.Sprintf("waiting for an external controller to %s this PVC: the external-resizer of CSI driver %s", verb, v.Spec.CSI.Driver)
		}
		p.add(s.remind(c, r))
	}
	if c.Spec.Resources.Requests.Storage().Cmp(*v.Spec.Capacity.Storage()) > 0 {
		waits("ExternalExpanding", "expand")
	}
	if class := ptr.Deref(c.Spec.VolumeAttributesClassName, ""); class != "" && class != ptr.Deref(v.Spec.VolumeAttributesClassName, "") {
		waits("ExternalModifying", "modify")
	}
}

// releaseAttributesClass lets a deleted class go once no claim or volume names it.
func (s *storagePass) releaseAttributesClass(p *plan, class *storagev1.VolumeAttributesClass) {
	used := func(by string) bool { return s.index().Count(index.Uses(by, keyOf(class)), 1) > 0 }
	if class.DeletionTimestamp != nil && hasFinalizer(class, resource.FinalizerAttributesClassInUse) && !used(resClaims) && !used(resVolumes) {
		p.add((&change{}).dropFinalizer(class, resource.FinalizerAttributesClassInUse))
	}
}

func (i *impact) addDeletedAttributesClasses() {
	for class := range i.view.List(resAttributesClasses, "") {
		if class.Deleting {
			i.add(class.Key)
		}
	}
}
