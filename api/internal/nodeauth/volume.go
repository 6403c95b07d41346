package nodeauth

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/internal/request"
	"github.com/shepherd-project/shepherd/api/resource"
)

const (
	reasonOtherVolume = "the volume is neither on this node nor used by one of its pods"
	reasonVolumes     = "a node may only list and watch the volumes on it: use the field selector spec.nodeName"
)

// checkVolume lets an agent read a PersistentVolume that is on its node, or whose claim a pod
// there uses. It may write only one that is being deleted and whose data it has; see
// onlyRemovesDataFinalizer.
func (r Request) checkVolume() (bool, string, error) {
	if r.Info.Subresource != "" || !request.IsRead(r.Info.Verb) && r.Info.Verb != "patch" {
		return false, "", nil
	}
	lists, name := r.Info.Verb == "list" || r.Info.Verb == "watch", r.objectName()
	if own := lists && r.Info.Selects("spec.nodeName", r.Node); own || name == "" {
		return own, reasonVolumes, nil
	}
	volume, found, err := resource.Get[*corev1.PersistentVolume](r.Decoder, r.View, "persistentvolumes", "", name)
	if err != nil || !found {
		return !lists, reasonOtherVolume, err // an absent one gets 404, which an agent that cleans up must see
	}
	here := resource.NodeOfVolume(volume) == r.Node
	if r.Info.Verb == "patch" {
		return here && volume.DeletionTimestamp != nil && resource.IsLocalData(volume), reasonOtherVolume, nil
	}
	if here || volume.Spec.ClaimRef == nil {
		return here, reasonOtherVolume, nil
	}
	ref := volume.Spec.ClaimRef
	key := claimKey(ref.Namespace, ref.Name)
	claim := r.View.Get(key)
	released := ref.UID != "" && (claim == nil || claim.UID != string(ref.UID))
	return !released && r.Index.NodeUses(r.Node, key), reasonOtherVolume, nil
}

// onlyRemovesDataFinalizer reports whether the only change to a PersistentVolume is the removal of the
// finalizer for its local data.
func onlyRemovesDataFinalizer(old runtime.Object, volume *corev1.PersistentVolume) bool {
	before, ok := old.(*corev1.PersistentVolume)
	if !ok {
		return false
	}
	without := before.DeepCopy()
	without.Finalizers = slices.DeleteFunc(without.Finalizers, func(f string) bool { return f == resource.FinalizerLocalData })
	without.ManagedFields, without.ResourceVersion = volume.ManagedFields, volume.ResourceVersion
	return apiequality.Semantic.DeepEqual(without, volume)
}
