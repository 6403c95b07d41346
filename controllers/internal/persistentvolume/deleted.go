package persistentvolume

import (
	"cmp"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// annotationEpoch on a deleted volume is the restore epoch in which its retention began. Without it, that is 0.
const annotationEpoch = "shepherd.io/volume-released-epoch"

// hasLostClaim reports whether a volume that is about to be released has the last data of a deleted claim.
// Only a node knows whether a used volume is empty, so its agent deletes such a one.
func (s *pass) hasLostClaim(v *corev1.PersistentVolume, namesake *corev1.PersistentVolumeClaim) bool {
	if !isOwnData(v) || v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimDelete {
		return false
	}
	claimExists := namesake != nil && namesake.UID == v.Spec.ClaimRef.UID
	if v.Status.Phase != corev1.VolumeBound || claimExists || volumemove.SwitchOf(v) != nil {
		return false
	}
	if r := s.Replicas(v); r != nil {
		return !r.New
	}
	return handover.VolumeStateOf(v.Annotations) != handover.VolumeNew
}

// beginRetention releases a volume, and keeps it from now on.
func (s *pass) beginRetention(p *plan.Plan, v *corev1.PersistentVolume) {
	kept := v.DeepCopy()
	kept.Status = corev1.PersistentVolumeStatus{
		Phase: corev1.VolumeReleased, Reason: deletedvolume.Reason, LastPhaseTransitionTime: new(s.TimestampCeil()),
	}
	kept.Status.Message = "The " + deletedvolume.Advice(kept)
	delete(kept.Annotations, annotationEpoch)
	if s.View.Epoch() > 0 {
		metav1.SetMetaDataAnnotation(&kept.ObjectMeta, annotationEpoch, s.epoch())
	}
	c := (&plan.Change{}).Update(v, kept)
	s.RecordEvent(c, v, plan.Event{Source: eventSource, Reason: deletedvolume.Reason, Message: kept.Status.Message})
	p.Add(c)
}

func (s *pass) epoch() string { return strconv.FormatUint(s.View.Epoch(), 10) }

// planRetention is for a Released volume that has deletedvolume.Reason.
func (s *pass) planRetention(p *plan.Plan, v *corev1.PersistentVolume) {
	left := deletedvolume.Retention - s.Elapsed(deletedvolume.Since(v))
	switch {
	case !deletedvolume.Is(v): // an operator has set the policy Retain
		retained := v.DeepCopy()
		retained.Status.Reason, retained.Status.Message = "", ""
		p.Add((&plan.Change{}).Update(v, retained))
	case cmp.Or(v.Annotations[annotationEpoch], "0") != s.epoch():
		s.beginRetention(p, v) // a claim may have got the volume back after the backup that was restored
	case left <= 0:
		p.Add(s.EraseDeleted(v, "its time is over"))
	default:
		p.RequeueAfter(left)
	}
}

// deleteEphemeral adds the deletion of an ephemeral claim's volume to the change that lets the claim go.
func (s *pass) deleteEphemeral(change *plan.Change, c *corev1.PersistentVolumeClaim) {
	v := s.Volume(c.Spec.VolumeName)
	if v == nil || !deletedvolume.IsEphemeral(c) || !isOwnData(v) || !volumeutil.RefersTo(v, c) {
		return
	}
	if v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
		change.Delete(v, s.Now)
	}
}

// warnOfDeletedData tells the owner of a claim that gets a new volume where the data of its predecessor is.
func (s *pass) warnOfDeletedData(change *plan.Change, c *corev1.PersistentVolumeClaim) {
	var last *corev1.PersistentVolume
	for _, v := range s.Volumes(index.Uses(res.Volumes, plan.KeyOf(c))) {
		if deletedvolume.Is(v) && (last == nil || deletedvolume.OldestFirst(last, v) < 0) {
			last = v
		}
	}
	if last != nil {
		s.RecordEvent(change, c, plan.Event{Source: eventSource, Reason: "EarlierDataKept",
			Message: "This claim has a new volume. The " + deletedvolume.Advice(last)})
	}
}
