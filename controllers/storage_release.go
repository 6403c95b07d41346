package controllers

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/shepherd-project/shepherd/api/index"
)

// release moves a volume whose claim is gone to the phase Released. With the policy Delete, that
// phase makes a provisioner call DeleteVolume, so it waits until no node has the volume.
func (s *storagePass) release(p *plan, v *corev1.PersistentVolume) {
	if v.Spec.CSI != nil && v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
		if node, command := remainingNodeOf(s.storage, index.CSIVolumeName(v)); node != "" {
			p.add(s.remind(v, report{source: storageSource, reason: "WaitingForUnmount", message: fmt.Sprintf(
				"The volume is deleted when node %s has given it up. If this lasts, check the pods and the CSI driver there. If that machine is off, run: %s", node, command)}))
			return
		}
	}
	s.setPhase(p, v, corev1.VolumeReleased, "", "")
}

// remainingNodeOf returns a node that may still have a CSI volume attached or staged, or "". It also
// returns the command that releases the volume if that machine is off.
func remainingNodeOf(s *storage, name string) (node, command string) {
	v := s.csiVolume(name)
	if node = v.remainingNode(); node == "" {
		return "", ""
	}
	return node, v.releaseCommand(node)
}

// remainingNode returns a node that may still have the volume attached or staged, or "". The last
// report of an unreachable node does not count once the volume was detached from it.
func (v *csiVolume) remainingNode() string {
	if len(v.attachments) > 0 {
		return v.attachments[0].Spec.NodeName
	}
	if len(v.grants) > 0 {
		return v.grants[0].node()
	}
	for _, node := range find[*corev1.Node](v.world, index.OfCSIVolume(resNodes, v.name)) {
		if !outOfService(node) && (nodeReady(node) != corev1.ConditionUnknown || !v.attachRequired()) {
			return node.Name
		}
	}
	return ""
}

// addReleasable adds the PersistentVolumes whose remainingNode a change may have removed.
func (i *impact) addReleasable() {
	if i.Prev == nil || i.index().Count(index.CSIVolumes, 1) == 0 {
		return
	}
	add := func(name string) { i.addAll(i.index().Find(index.OfCSIVolume(resVolumes, name))) }
	switch i.key.Resource {
	case resAttachments:
		if a, ok := decode[*storagev1.VolumeAttachment](i.world, i.Prev); ok && i.Deleted {
			add(i.attachedVolume(a))
		}
	case resNodes:
		nodes := versions[*corev1.Node](i)
		if len(nodes) == 0 {
			return
		}
		old, node := nodes[0], nodes[len(nodes)-1]
		all := i.Deleted || outOfService(node) != outOfService(old) || nodeReady(node) != nodeReady(old)
		for _, name := range old.Status.VolumesInUse {
			if all || !slices.Contains(node.Status.VolumesInUse, name) {
				add(string(name))
			}
		}
	}
}
