package claimdata

import (
	"math"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/volumemove"
)

// PlaceOf returns where a volume's data is.
func PlaceOf(v *corev1.PersistentVolume) volumemove.Place {
	if !resource.IsLocalData(v) {
		return volumemove.Place{Volume: v.Name}
	}
	return volumemove.Place{Node: resource.NodeOfVolume(v), Volume: v.Name}
}

// DirectoryOf returns what a PersistentVolume says about its data. It does not know whether the node is lost.
func DirectoryOf(v *corev1.PersistentVolume) volumemove.Directory {
	d := volumemove.Directory{Place: PlaceOf(v), Left: volumemove.SwitchOf(v)}
	d.Erased = v.DeletionTimestamp != nil || handover.VolumeStateOf(v.Annotations) == handover.VolumeMissing
	if ref := v.Spec.ClaimRef; ref != nil && d.Left == nil {
		d.Claim = ref.Namespace + "/" + ref.Name
		d.RestoredFrom = v.Annotations[volumebackup.AnnotationRestoredFrom]
		if ref.UID != "" {
			d.UIDs = []types.UID{ref.UID}
		}
		d.Revision = math.MaxInt64 // only a claim's last volume keeps its UID
	}
	return d
}

// RetainedSince returns the released volumes that have newer data of a backup's claim.
func RetainedSince(b volumebackup.Backup, volumes []corev1.PersistentVolume) (names []string) {
	if b.ClaimUID == "" {
		return nil
	}
	e := Evidence{Backups: []volumebackup.Backup{b}}
	for i := range volumes {
		if volumes[i].Status.Phase == corev1.VolumeReleased {
			e.Directories = append(e.Directories, DirectoryOf(&volumes[i]))
		}
	}
	l := e.Locate(Claim{Object: &metav1.ObjectMeta{Namespace: b.Namespace, Name: b.Claim, UID: b.ClaimUID}})
	if l.Newest != nil {
		return []string{l.Newest.Volume}
	}
	for _, d := range l.Candidates {
		names = append(names, d.Volume)
	}
	return names
}
