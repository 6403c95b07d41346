package volumes

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/fsm"
)

// A filled volume records its backup, and the volumes that it takes the place of. Later restores follow those
// switches, and a check compares the backup's time with the other copies.

func (w *world) originOfFill(src *source, volume *corev1.PersistentVolume) volumemove.Origin {
	saved := src.Backup.Time.UTC()
	return volumemove.Origin{
		At: resource.PlaceOf(volume), Filled: w.now.UTC(), State: saved, Snapshot: src.Backup.Snapshot, Saved: saved,
		Rehearsal: w.view.IsRehearsal(),
	}
}

// recordChoice counts each fill of a claim that waits for a choice, because no restore asks for one by itself.
func (w *world) recordChoice(src *source, volume, old *corev1.PersistentVolume) {
	if old != nil {
		volumemove.InheritChoices(volume, old)
	}
	endsWait := old != nil && volumemove.WaitOf(old).Has(volumemove.WaitChoice)
	if src.Chosen || endsWait {
		volumemove.Choose(volume, w.now)
	}
}

func (w *world) recordFillInPlace(c *change, src *source, old *corev1.PersistentVolume) {
	volume := old.DeepCopy()
	w.originOfFill(src, volume).Merged(volumemove.Origin{After: resource.OriginOf(old).After}).Record(volume)
	w.recordChoice(src, volume, old)
	c.saveObject(w.view, volumeResource, volume)
}

// recordFill changes a new volume. old is the one that its claim has, or nil.
func (w *world) recordFill(c *change, src *source, volume, old *corev1.PersistentVolume) error {
	origin := w.originOfFill(src, volume)
	switch {
	case old == nil:
	case src.Chosen:
		origin = origin.Following(resource.OriginOf(old), w.now)
	default:
		origin = origin.Replacing(resource.OriginOf(old), w.now)
	}
	retained, err := w.retainedVolumes(src, old)
	if err != nil {
		return err
	}
	for _, v := range retained {
		origin = origin.Following(resource.OriginOf(v), w.now)
		left := v.DeepCopy()
		volumemove.Switch{To: origin.At, Automatic: !src.Chosen, Time: w.now, ReleasedAs: uuid.NewUUID()}.Release(left)
		left.Spec.PersistentVolumeReclaimPolicy = v.Spec.PersistentVolumeReclaimPolicy // one that expires still does
		c.saveObject(w.view, volumeResource, left)
		if !deletedvolume.Is(v) {
			volume.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain // as the deleted claim had
		}
	}
	origin.Record(volume)
	w.recordChoice(src, volume, old)
	return nil
}

// retainedVolumes returns the last volumes of the deleted claims that a restore creates again.
func (w *world) retainedVolumes(src *source, old *corev1.PersistentVolume) (retained []*corev1.PersistentVolume, _ error) {
	claim := fsm.Key{Resource: claimResource, Namespace: src.Namespace, Name: src.Into}
	if old != nil || src.isCopy() || w.view.Get(claim) != nil {
		return nil, nil
	}
	for stored := range w.view.List(volumeResource, "") {
		v, err := w.volume(stored.Key.Name)
		if err != nil {
			return nil, err
		}
		ref := v.Spec.ClaimRef
		if ref == nil || ref.Namespace != claim.Namespace || ref.Name != claim.Name || volumemove.SwitchOf(v) != nil {
			continue
		}
		isRetained := v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain && v.DeletionTimestamp == nil
		isKept := isRetained || deletedvolume.Is(v)
		isOurs := resource.IsLocalData(v) || replica.Is(v)
		if isKept && isOurs && v.Status.Phase == corev1.VolumeReleased {
			retained = append(retained, v)
		}
	}
	return retained, nil
}
