package resource

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// HoldsDeletedClaim reports whether a pod keeps a deleted claim, and is not about to end.
func HoldsDeletedClaim(pod *corev1.Pod, claim string) bool {
	isPlaced := pod.Spec.NodeName != "" && pod.DeletionTimestamp == nil && !wire.PodFinished(pod)
	return isPlaced && slices.Contains(wire.PersistentClaims(pod), claim)
}

// FateOfDeletedClaim says what happens to a claim's data when its last pod has ended.
func FateOfDeletedClaim(v *corev1.PersistentVolume) string {
	if v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain {
		return "its volume " + v.Name + " is released, and a new claim of that name starts empty"
	}
	return "its volume " + v.Name + " is erased"
}

// RescueOfDeletedClaim says how to keep the data of a claim that is being deleted. No deletion can be undone.
func RescueOfDeletedClaim(v *corev1.PersistentVolume) string {
	const retain = `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`
	const free = `{"spec":{"claimRef":{"uid":null,"resourceVersion":null}}}`
	first := "to keep the data, "
	if v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain {
		first += fmt.Sprintf("run `sheepctl patch pv %s -p '%s'` now. Then ", v.Name, retain)
	}
	return first + fmt.Sprintf("scale the workload to 0, and wait until the claim is gone. Run `sheepctl patch pv %s -p '%s'`, "+
		"create the claim again unless a StatefulSet does that, and scale the workload up", v.Name, free)
}
