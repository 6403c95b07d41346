package controllers

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

func affectsAttachments(i *impact) {
	if i.key.Resource != resAttachments && i.index().Count(index.CSIVolumes, 1) == 0 && !i.anyAttachment() {
		return // a cluster without CSI decodes nothing
	}
	switch i.key.Resource {
	case resPods:
		i.addVolumesOfPod()
	case resClaims:
		i.addAll(i.index().Find(index.Uses(resVolumes, i.key)))
	case resVolumes:
		for _, v := range versions[*corev1.PersistentVolume](i) {
			i.addCSIVolume(index.CSIVolumeName(v))
		}
	case resAttachments:
		for _, a := range versions[*storagev1.VolumeAttachment](i) {
			i.addCSIVolume(i.attachedVolume(a))
			i.add(fsm.Key{Resource: resNodes, Name: a.Spec.NodeName})
		}
	case resCSIDrivers:
		i.addAll(i.index().Find(index.CSIVolumes))
	case resNodes:
		i.addVolumesOfNode()
	}
}

func (w *world) anyAttachment() bool {
	for range w.view.List(resAttachments, "") {
		return true
	}
	return false
}

// addCSIVolume adds one key that leads to the volume.
func (i *impact) addCSIVolume(name string) {
	for _, kind := range []string{resVolumes, resAttachments} {
		for o := range i.index().Find(index.OfCSIVolume(kind, name)) {
			i.add(o.Key)
			return
		}
	}
}

func (i *impact) addVolumesOf(pod *corev1.Pod) {
	for _, name := range claimsOf(pod) {
		i.addAll(i.index().Find(index.Uses(resVolumes, claimKey(name))))
	}
}

func (i *impact) addVolumesOfPod() {
	pods := versions[*corev1.Pod](i)
	if len(pods) == 2 && pods[0].UID == pods[1].UID && pods[0].Spec.NodeName == pods[1].Spec.NodeName && active(pods[0]) && active(pods[1]) {
		return
	}
	for _, pod := range pods {
		if pod.Spec.NodeName != "" {
			i.addVolumesOf(pod)
		}
	}
}

func (i *impact) addVolumesOfNode() {
	nodes := versions[*corev1.Node](i)
	if len(nodes) == 0 {
		return
	}
	old, node := nodes[0], nodes[len(nodes)-1]
	if len(nodes) == 1 || !slices.Equal(old.Status.VolumesAttached, node.Status.VolumesAttached) {
		i.add(i.key)
	}
	before, after := sets.New(old.Status.VolumesInUse...), sets.New(node.Status.VolumesInUse...)
	changed := before.SymmetricDifference(after)
	differs := func(annotation string) bool { return old.Annotations[annotation] != node.Annotations[annotation] }
	if len(nodes) == 1 || nodeReady(old) != corev1.ConditionTrue || nodeReady(node) != corev1.ConditionTrue || differs(wire.AnnotationRestoreEpoch) ||
		hasOutOfServiceTaint(old) != hasOutOfServiceTaint(node) {
		changed = before.Union(after)
		i.addAll(i.index().Find(index.Uses(resAttachments, i.key)))
		for _, pod := range find[*corev1.Pod](i.world, index.ClaimingOn(node.Name)) {
			i.addVolumesOf(pod)
		}
	} else if differs(resource.AnnotationFencedVolumes) {
		changed = before.Union(after)
	}
	for _, name := range sets.List(changed) {
		i.addCSIVolume(string(name))
	}
}
