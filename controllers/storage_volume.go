package controllers

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// planVolume does what is next for one volume.
func (s *storagePass) planVolume(p *plan, v *corev1.PersistentVolume) {
	ref := v.Spec.ClaimRef
	if v.DeletionTimestamp != nil {
		s.planDeletedVolume(p, v)
		return
	}
	if ref == nil || ref.UID == "" { // without a UID it waits for a claim of that name
		s.setPhase(p, v, corev1.VolumeAvailable, "", "")
		return
	}
	c := s.claim(types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name})
	// A provisioner may finish after the claim has got another volume.
	surplus := c != nil && c.Status.Phase == corev1.ClaimBound && c.Spec.VolumeName != v.Name &&
		v.Annotations[annotationProvisionedBy] != "" && v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	if c != nil && c.UID == ref.UID && !surplus {
		if c.Spec.VolumeName == v.Name {
			s.setPhase(p, v, corev1.VolumeBound, "", "")
		}
		return // otherwise it is reserved for the claim, which will be bound next
	}
	if _, reserved := v.Annotations[annotationBoundByController]; reserved && v.Status.Phase == corev1.VolumeAvailable {
		free := v.DeepCopy() // the claim was deleted before it got the volume
		free.Spec.ClaimRef = nil
		delete(free.Annotations, annotationBoundByController)
		p.add((&change{}).update(v, free))
		return
	}
	s.reclaim(p, v)
}

// reclaim frees a volume whose claim is gone. Claims are known by their UID, so this one never
// comes back.
func (s *storagePass) reclaim(p *plan, v *corev1.PersistentVolume) {
	provisioner := v.Annotations[annotationProvisionedBy]
	switch {
	case v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete, v.Status.Phase != corev1.VolumeReleased && v.Status.Phase != corev1.VolumeFailed:
		s.release(p, v)
	case resource.IsLocalData(v):
		p.add((&change{}).delete(v, s.now)) // its node removes the data first
	case provisioner != "" || v.Spec.CSI != nil:
		// Whoever has made it removes it.
	case v.Status.Phase != corev1.VolumeFailed:
		s.setPhase(p, v, corev1.VolumeFailed, "VolumeFailedDelete",
			fmt.Sprintf("error getting deleter volume plugin for volume %q: no deletable volume plugin matched; remove the data manually, then the volume", v.Name))
	}
}

// planDeletedVolume lets a deleted volume go once no claim has it. One with data on a node
// waits until that node has removed it; see agent/volume. The data stays if the policy says
// so, and it is gone with its node.
func (s *storagePass) planDeletedVolume(p *plan, v *corev1.PersistentVolume) {
	if ref := v.Spec.ClaimRef; ref != nil {
		c := s.claim(types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name})
		if c != nil && c.UID == ref.UID && c.Spec.VolumeName == v.Name {
			return
		}
	}
	kept := v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete
	lost := s.view.Get(fsm.Key{Resource: resNodes, Name: resource.NodeOfVolume(v)}) == nil
	claimed := v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != ""
	switch {
	case claimed && !resource.IsLocalData(v) && v.Status.Phase != corev1.VolumeReleased && v.Status.Phase != corev1.VolumeFailed:
		s.release(p, v) // a provisioner keeps its finalizer until then
	case hasFinalizer(v, resource.FinalizerVolumeInUse):
		p.add((&change{}).dropFinalizer(v, resource.FinalizerVolumeInUse))
	case hasFinalizer(v, resource.FinalizerLocalData) && (kept || lost):
		p.add((&change{}).dropFinalizer(v, resource.FinalizerLocalData))
	}
}

// setPhase writes the status of a volume, if it has changed.
func (s *storagePass) setPhase(p *plan, v *corev1.PersistentVolume, phase corev1.PersistentVolumePhase, reason, message string) {
	if v.Status.Phase == phase {
		return
	}
	updated := v.DeepCopy()
	at := s.stamp()
	updated.Status = corev1.PersistentVolumeStatus{Phase: phase, Reason: reason, Message: message, LastPhaseTransitionTime: &at}
	c := (&change{}).update(v, updated)
	if reason != "" {
		s.tell(c, v, report{source: storageSource, reason: reason, message: message, warning: true})
	}
	p.add(c)
}
