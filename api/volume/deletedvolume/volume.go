// Package deletedvolume describes a local or replicated volume whose claim was deleted. Such a volume stays Released,
// with the reclaim policy Delete, until its Retention ends or its disk needs the space.
//
// The volume's status is the only record: the leader sets Reason when it releases the volume. A Released volume
// without that reason is one whose policy an operator has set to Delete, so it is erased at once.
package deletedvolume

import (
	"cmp"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
)

const (
	// Reason is in the status of such a volume.
	Reason = "ClaimDeleted"
	// Retention is how long it is kept.
	Retention = 7 * 24 * time.Hour
	// ReasonErased is that of the event about a volume that is erased without an operator's request.
	ReasonErased = "DeletedVolumeErased"
	// ParamForSpace is set in a node's request to delete such a volume for its space, and not because it is empty.
	ParamForSpace = "forSpace"

	retentionText = "7 days"
)

// Is reports whether a volume is kept only in case that its claim was deleted by mistake. It is false as soon as an
// operator has reserved, retained or deleted the volume.
func Is(v *corev1.PersistentVolume) bool {
	isReleased := v.Status.Phase == corev1.VolumeReleased && v.Status.Reason == Reason
	isUnreserved := v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != ""
	expires := v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	return isReleased && isUnreserved && expires && v.DeletionTimestamp == nil
}

// Since returns when the volume's Retention began.
func Since(v *corev1.PersistentVolume) time.Time {
	return cmp.Or(v.Status.LastPhaseTransitionTime, &v.CreationTimestamp).Time
}

// Until says for people when the volume's Retention ends.
func Until(v *corev1.PersistentVolume) string {
	return Since(v).Add(Retention).UTC().Format(time.RFC3339)
}

// OldestFirst orders volumes as they give way.
func OldestFirst(a, b *corev1.PersistentVolume) int {
	return cmp.Or(Since(a).Compare(Since(b)), cmp.Compare(a.Name, b.Name))
}

// Describe names a volume with its claim.
func Describe(v *corev1.PersistentVolume) string {
	return fmt.Sprintf("volume %s of the deleted claim %s/%s", v.Name, v.Spec.ClaimRef.Namespace, v.Spec.ClaimRef.Name)
}

// ReserveCommand returns the command line that gives a Released volume to the next claim with the name of its last one.
func ReserveCommand(volume string) string {
	const patch = `{"spec":{"claimRef":{"uid":null,"resourceVersion":null}}}`
	return fmt.Sprintf("sheepctl patch pv %s -p '%s'", volume, patch)
}

// Advice says how long a volume stays, and how to get its data back.
func Advice(v *corev1.PersistentVolume) string {
	return fmt.Sprintf("%s is kept until %s, or until its disk needs the space. To get its data back, run `%s`. "+
		"If a new claim has taken the name, scale its workload to 0, and delete that claim. "+
		"Then create the claim again unless a StatefulSet does that, and start the workload",
		Describe(v), Until(v), ReserveCommand(v.Name))
}
