package controllers

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/fsm"
)

// storage is one pass over claims and volumes. It looks each of them up once: the scheduler
// asks about them for every node.
type storage struct {
	*world
	claim     func(types.NamespacedName) *corev1.PersistentVolumeClaim
	volume    func(name string) *corev1.PersistentVolume
	class     func(name string) *storagev1.StorageClass
	volumes   func(index.Term) []*corev1.PersistentVolume
	node      func(name string) *corev1.Node
	csiDriver func(name string) *storagev1.CSIDriver
	reaches   func(*corev1.PersistentVolume) func(*corev1.Node) bool
	isCSI     func(provisioner string) bool
	// naming are the volumes whose claimRef has the name of a claim.
	naming func(*corev1.PersistentVolumeClaim) []*corev1.PersistentVolume
	// running are the pods that use a claim, have a node, and have not finished.
	running func(types.NamespacedName) []*corev1.Pod
	// taken are the volumes that this pass has bound or reserved.
	taken map[string]bool
}

func newStorage(w *world) *storage {
	return &storage{
		world: w, taken: map[string]bool{},
		claim: memoize(func(name types.NamespacedName) *corev1.PersistentVolumeClaim {
			return lookup[*corev1.PersistentVolumeClaim](w, resClaims, name.Namespace, name.Name)
		}),
		volume: memoize(func(name string) *corev1.PersistentVolume {
			return lookup[*corev1.PersistentVolume](w, resVolumes, "", name)
		}),
		class: memoize(func(name string) *storagev1.StorageClass {
			return lookup[*storagev1.StorageClass](w, resStorageClasses, "", name)
		}),
		node: memoize(func(name string) *corev1.Node { return lookup[*corev1.Node](w, resNodes, "", name) }),
		csiDriver: memoize(func(name string) *storagev1.CSIDriver {
			return lookup[*storagev1.CSIDriver](w, resCSIDrivers, "", name)
		}),
		reaches: memoize(reaches),
		volumes: memoize(func(t index.Term) []*corev1.PersistentVolume { return find[*corev1.PersistentVolume](w, t) }),
		isCSI:   memoize(func(provisioner string) bool { return w.isCSIDriver(provisioner) }),
		naming: memoize(func(c *corev1.PersistentVolumeClaim) []*corev1.PersistentVolume {
			return find[*corev1.PersistentVolume](w, index.Uses(resVolumes, claimKey(nameOf(c))))
		}),
		running: memoize(func(name types.NamespacedName) []*corev1.Pod {
			return slices.DeleteFunc(find[*corev1.Pod](w, index.Uses(resPods, claimKey(name))), func(pod *corev1.Pod) bool {
				return pod.Spec.NodeName == "" || finished(pod)
			})
		}),
	}
}

func claimKey(name types.NamespacedName) fsm.Key {
	return fsm.Key{Resource: resClaims, Namespace: name.Namespace, Name: name.Name}
}

// users are the pods that have a node and use the claim.
func (s *volumeBinder) users(name types.NamespacedName) []*corev1.Pod {
	return slices.Concat(s.running(name), s.placed[name])
}

func affectsStorage(i *impact) {
	unbound := i.index().Find(index.UnboundClaims)
	switch i.key.Resource {
	case resPods:
		if i.index().Has(i.key, index.Ephemeral) {
			i.add(i.key)
		}
		for _, pod := range versions[*corev1.Pod](i) {
			for _, name := range claimsOf(pod) {
				i.add(claimKey(name))
			}
		}
	case resAttributesClasses:
		i.add(i.key)
	case resClaims:
		i.addDeletedAttributesClasses()
		i.add(i.key)
		i.addAll(i.index().Find(index.Uses(resVolumes, i.key)))
		i.addAll(i.index().Find(index.Uses(resPods, i.key), index.Ephemeral))
	case resVolumes:
		i.addDeletedAttributesClasses()
		i.add(i.key)
		i.addAll(i.index().Find(index.Uses(resClaims, i.key)))
		for _, v := range versions[*corev1.PersistentVolume](i) {
			if ref := v.Spec.ClaimRef; ref != nil {
				i.add(fsm.Key{Resource: resClaims, Namespace: ref.Namespace, Name: ref.Name})
			}
		}
		if i.index().Has(i.key, index.FreeVolumes) {
			i.addAll(unbound)
		}
	case resStorageClasses:
		i.add(i.key)
		i.addAll(unbound)
	case resAttachments:
		i.addReleasable()
	case resNodes:
		i.addReleasable()
		if i.Prev == nil || i.Deleted {
			i.addAll(i.index().Find(index.Uses(resVolumes, i.key)))
			i.addAll(unbound)
		}
	}
}
