package persistentvolume

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
	"github.com/shepherd-project/shepherd/fsm"
)

func affects(i *plan.Impact) {
	unbound := i.Index().Find(index.UnboundClaims)
	switch i.Key.Resource {
	case res.Pods:
		if i.Index().Has(i.Key, index.Ephemeral) {
			i.Add(i.Key)
		}
		for _, pod := range plan.Versions[*corev1.Pod](i) {
			for _, name := range volumeutil.ClaimsOf(pod) {
				claim := volumeutil.ClaimKey(name)
				i.Add(claim)
				if i.View.Get(claim) == nil { // see reasonToKeep
					i.AddAll(i.Index().Find(index.Uses(res.Volumes, claim)))
				}
			}
		}
	case res.AttributesClasses:
		i.Add(i.Key)
	case res.Claims:
		addDeletedAttributesClasses(i)
		i.Add(i.Key)
		i.AddAll(i.Index().Find(index.Uses(res.Volumes, i.Key)))
		i.AddAll(i.Index().Find(index.Uses(res.Pods, i.Key), index.Ephemeral))
	case res.Volumes:
		addDeletedAttributesClasses(i)
		i.Add(i.Key)
		i.AddAll(i.Index().Find(index.Uses(res.Claims, i.Key)))
		for _, v := range plan.Versions[*corev1.PersistentVolume](i) {
			if ref := v.Spec.ClaimRef; ref != nil {
				i.Add(fsm.Key{Resource: res.Claims, Namespace: ref.Namespace, Name: ref.Name})
			}
		}
		if i.Index().Has(i.Key, index.FreeVolumes) {
			i.AddAll(unbound)
		}
	case res.StorageClasses:
		i.Add(i.Key)
		i.AddAll(unbound)
	case res.Attachments:
		addReleasable(i)
	case res.Nodes:
		addReleasable(i)
		if i.Prev == nil || i.Deleted {
			i.AddAll(i.Index().Find(index.Uses(res.Volumes, i.Key)))
			i.AddAll(unbound)
		}
	}
}

func addDeletedAttributesClasses(i *plan.Impact) {
	for class := range i.View.List(res.AttributesClasses, "") {
		if class.Deleting {
			i.Add(class.Key)
		}
	}
}

// addReleasable adds the PersistentVolumes whose attachdetach.RemainingNode a change may have
// removed.
func addReleasable(i *plan.Impact) {
	if i.Prev == nil || i.Index().Count(index.CSIVolumes, 1) == 0 {
		return
	}
	add := func(name string) { i.AddAll(i.Index().Find(index.OfCSIVolume(res.Volumes, name))) }
	switch i.Key.Resource {
	case res.Attachments:
		if a, ok := plan.Decode[*storagev1.VolumeAttachment](i.World, i.Prev); ok && i.Deleted {
			add(volumeutil.AttachedVolume(i.World, a))
		}
	case res.Nodes:
		nodes := plan.Versions[*corev1.Node](i)
		if len(nodes) == 0 {
			return
		}
		old, node := nodes[0], nodes[len(nodes)-1]
		all := i.Deleted || nodeutil.OutOfService(node) != nodeutil.OutOfService(old) || nodeutil.ReadyStatus(node) != nodeutil.ReadyStatus(old)
		for _, name := range old.Status.VolumesInUse {
			if all || !slices.Contains(node.Status.VolumesInUse, name) {
				add(string(name))
			}
		}
	}
}
