package nsrestore

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/volumemove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/claimdata"
)

// locate finds the newest data of a saved claim among the cluster's volumes.
func (p *planner) locate(claim *object) claimdata.Location {
	var e claimdata.Evidence
	if b, saved := p.backupOf(claim); saved {
		e.Backups = []volumebackup.Backup{b}
	}
	c := claimdata.Claim{Object: claim, Place: volumemove.Place{Volume: volumeOf(claim)}}
	for _, name := range slices.Sorted(maps.Keys(p.now.volumes)) {
		v := p.now.volumes[name]
		if ref := v.Spec.ClaimRef; name != c.Place.Volume && ref != nil && ref.Name != claim.GetName() {
			continue
		}
		d := claimdata.DirectoryOf(v)
		d.Volume = name
		nodeIsGone := resource.IsLocalData(v) && p.now.nodes[d.Node] == nil
		d.Erased = d.Erased || nodeIsGone || d.Left == nil && !awaits(v, claim)
		if !d.Erased && d.Left == nil && handover.VolumeStateOf(v.Annotations).Blocks() { // it needs an operator's consent
			d.Erased = true
			if v.Spec.ClaimRef != nil {
				c.Suspects = append(c.Suspects, d.Place)
			}
		}
		e.Directories = append(e.Directories, d)
		if name == c.Place.Volume {
			c.Place = d.Place
		}
	}
	return e.Locate(c)
}

// awaits reports whether a volume is kept, and has no other claim.
func awaits(v *corev1.PersistentVolume, claim *object) bool {
	ref := v.Spec.ClaimRef
	if ref == nil || ref.UID == "" && ref.Namespace == claim.GetNamespace() && ref.Name == claim.GetName() {
		return true
	}
	retains := v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
	wasRebound := v.Annotations[volumebackup.AnnotationRestoredFrom] == originOf(claim) &&
		v.Status.Phase == corev1.VolumeReleased && ref.Namespace == claim.GetNamespace() && ref.Name == claim.GetName()
	return (retains || v.Status.Phase == corev1.VolumeFailed) && (ref.UID == claim.GetUID() || wasRebound)
}

// retainedName returns the claim's last volume if the claim can get that again, or "".
func (p *planner) retainedName(claim *object) string {
	if newest := p.locate(claim).Newest; newest != nil {
		return newest.Volume
	}
	return ""
}

// retainedVolume is nil if retainedName is "".
func (p *planner) retainedVolume(claim *object) *corev1.PersistentVolume {
	return p.now.volumes[p.retainedName(claim)]
}

// planChoice lets a claim wait if a retained volume may be newer than its backup, and reports whether it does.
// A time or a backup in the request is the choice of the backup.
func (p *planner) planChoice(s *step, v verdict) bool {
	lacksData := v == fillNew || v == fillInPlace || v == holdPods || v == reportLost
	if !lacksData || !p.wantsNewestData() {
		return false
	}
	l := p.locate(s.object)
	l.Candidates = slices.DeleteFunc(l.Candidates, func(d volumemove.Directory) bool { return d.Node == "" })
	if len(l.Candidates) == 0 {
		return false
	}
	claim := s.GetNamespace() + "/" + s.GetName()
	s.dataLost = true
	if v == fillInPlace || v == reportLost {
		s.problem = "its pods wait, because " + l.Advice(claim, text(s.present, "spec", "volumeName"))
		return true
	}
	placeholder := placeholderFor(s.object, p.now.volumes[l.Candidates[0].Volume])
	placeholder.Spec.StorageClassName = text(s.Unstructured, "spec", "storageClassName")
	if saved := p.savedVolume(s.object); saved != nil { // an original is always retained
		placeholder.Spec.PersistentVolumeReclaimPolicy = saved.Spec.PersistentVolumeReclaimPolicy
	}
	advice := l.Advice(claim, placeholder.Name)
	placeholder.Annotations[volumemove.AnnotationLaterData] = advice
	s.data = &claimData{volume: placeholder.Name, placeholder: placeholder}
	s.problem = "its pods wait, because " + advice
	return true
}
