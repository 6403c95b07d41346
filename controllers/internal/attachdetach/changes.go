package attachdetach

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
	"github.com/shepherd-project/shepherd/fsm"
)

func affects(i *plan.Impact) {
	if i.Key.Resource != res.Attachments && i.Index().Count(index.CSIVolumes, 1) == 0 && !i.Any(res.Attachments) {
		return // a cluster without CSI decodes nothing
	}
	switch i.Key.Resource {
	case res.Pods:
		addVolumesOfPod(i)
	case res.Claims:
		i.AddAll(i.Index().Find(index.Uses(res.Volumes, i.Key)))
	case res.Volumes:
		for _, v := range plan.Versions[*corev1.PersistentVolume](i) {
			addCSIVolume(i, index.CSIVolumeName(v))
		}
	case res.Attachments:
		for _, a := range plan.Versions[*storagev1.VolumeAttachment](i) {
			addCSIVolume(i, volumeutil.AttachedVolume(i.World, a))
			i.Add(fsm.Key{Resource: res.Nodes, Name: a.Spec.NodeName})
		}
	case res.CSIDrivers:
		i.AddAll(i.Index().Find(index.CSIVolumes))
	case res.Nodes:
		addVolumesOfNode(i)
	}
}

// addCSIVolume adds one key that leads to the volume.
func addCSIVolume(i *plan.Impact, name string) {
	for _, kind := range []string{res.Volumes, res.Attachments} {
		for o := range i.Index().Find(index.OfCSIVolume(kind, name)) {
			i.Add(o.Key)
			return
		}
	}
}

func addVolumesOf(i *plan.Impact, pod *corev1.Pod) {
	for _, name := range volumeutil.ClaimsOf(pod) {
		i.AddAll(i.Index().Find(index.Uses(res.Volumes, volumeutil.ClaimKey(name))))
	}
}

func addVolumesOfPod(i *plan.Impact) {
	pods := plan.Versions[*corev1.Pod](i)
	if len(pods) == 2 && pods[0].UID == pods[1].UID && pods[0].Spec.NodeName == pods[1].Spec.NodeName && podutil.Active(pods[0]) && podutil.Active(pods[1]) {
		return
	}
	for _, pod := range pods {
		if pod.Spec.NodeName != "" {
			addVolumesOf(i, pod)
		}
	}
}

func addVolumesOfNode(i *plan.Impact) {
	nodes := plan.Versions[*corev1.Node](i)
	if len(nodes) == 0 {
		return
	}
	old, node := nodes[0], nodes[len(nodes)-1]
	if len(nodes) == 1 || !slices.Equal(old.Status.VolumesAttached, node.Status.VolumesAttached) {
		i.Add(i.Key)
	}
	before, after := sets.New(old.Status.VolumesInUse...), sets.New(node.Status.VolumesInUse...)
	changed := before.SymmetricDifference(after)
	differs := func(annotation string) bool { return old.Annotations[annotation] != node.Annotations[annotation] }
	if len(nodes) == 1 || nodeutil.ReadyStatus(old) != corev1.ConditionTrue || nodeutil.ReadyStatus(node) != corev1.ConditionTrue || differs(wire.AnnotationRestoreEpoch) ||
		hasOutOfServiceTaint(old) != hasOutOfServiceTaint(node) || nodeutil.VerdictChanged(nodes) {
		changed = before.Union(after)
		i.AddAll(i.Index().Find(index.Uses(res.Attachments, i.Key)))
		for _, pod := range plan.Find[*corev1.Pod](i.World, index.ClaimingOn(node.Name)) {
			addVolumesOf(i, pod)
		}
	} else if differs(resource.AnnotationFencedVolumes) {
		changed = before.Union(after)
	}
	for _, name := range sets.List(changed) {
		addCSIVolume(i, string(name))
	}
}
