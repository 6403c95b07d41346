package nsrestore

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/claimdata"
)

// locate finds the newest data of a saved claim among the cluster's volumes, and on the disks of its nodes.
func (p *planner) locate(claim *object) claimdata.Location {
	e := claimdata.Evidence{Epoch: p.now.epoch, Unmounted: map[string]string{}}
	chosen, _ := p.backupOf(claim)
	e.Backups = slices.DeleteFunc(slices.Clone(p.now.catalog), func(b volumebackup.Backup) bool {
		return b.Owner() == chosen.Owner() && b.Revision > chosen.Revision // the claim would not get it
	})
	c := claimdata.Claim{Object: claim, Place: p.placeOf(claim), Time: p.saved.header.Created, Revision: p.saved.header.Revision}
	var known, listed []volumemove.Directory
	for _, name := range slices.Sorted(maps.Keys(p.now.volumes)) {
		v := p.now.volumes[name]
		d := claimdata.DirectoryOf(v)
		d.Volume = name
		nodeIsGone := resource.IsLocalData(v) && p.now.nodes[d.Node] == nil
		stillMissing := d.Erased && !p.isBack(v)
		notForThisClaim := d.Left == nil && !awaits(v, claim)
		d.Erased = stillMissing || nodeIsGone || notForThisClaim
		known = append(known, d)
	}
	saved := p.savedVolume(claim)
	mayBeOnNode := saved == nil || saved.Spec.Local != nil
	for _, node := range slices.Sorted(maps.Keys(p.now.copies)) {
		listed = append(listed, p.now.copies[node].Directories...)
		if problem := p.now.copies[node].Problem; problem != "" && mayBeOnNode {
			e.Unmounted[node] = problem
		}
	}
	e.Unseen = func(node string) bool {
		_, hasListed := p.now.copies[node]
		return p.now.nodes[node] != nil && !hasListed && p.now.copies != nil && !p.knowsVolumeOn(node, claim)
	}
	e.Directories = claimdata.Merge(known, listed)
	l := e.Locate(c)
	if l.Newest != nil && !p.canBind(l.Newest) {
		l.Candidates, l.Newest = []volumemove.Directory{*l.Newest}, nil
	}
	return l
}

// isBack reports whether a node lists a directory that its volume still reports as missing, as just after a mount.
func (p *planner) isBack(v *corev1.PersistentVolume) bool {
	place := resource.PlaceOf(v)
	isListed := func(d volumemove.Directory) bool { return d.Place == place && !d.Erased }
	return v.DeletionTimestamp == nil && slices.ContainsFunc(p.now.copies[place.Node].Directories, isListed)
}

// placeOf returns the last volume that the claim is known to have had. Only that one keeps the claim's UID.
func (p *planner) placeOf(claim *object) volumemove.Place {
	name := volumeOf(claim)
	place := volumemove.Place{Volume: name}
	if v := cmp.Or(p.now.volumes[name], p.savedVolume(claim)); v != nil {
		place.Node = resource.PlaceOf(v).Node
	}
	for _, name := range slices.Sorted(maps.Keys(p.now.volumes)) {
		v := p.now.volumes[name]
		if v.Spec.ClaimRef == nil || volumemove.SwitchOf(v) != nil {
			continue
		}
		if v.Spec.ClaimRef.UID == claim.GetUID() || v.Annotations[volumebackup.AnnotationRestoredFrom] == originOf(claim) {
			return volumemove.Place{Node: resource.PlaceOf(v).Node, Volume: name}
		}
	}
	return place
}

// knowsVolumeOn reports whether a PersistentVolume says what a node has of a claim with this name.
func (p *planner) knowsVolumeOn(node string, claim *object) bool {
	for _, v := range p.now.volumes {
		ref := v.Spec.ClaimRef
		if ref != nil && ref.Namespace == claim.GetNamespace() && ref.Name == claim.GetName() && resource.NodeOfVolume(v) == node {
			return true
		}
	}
	return false
}

// canBind is false for a directory that needs an adoption, or an operator's consent.
func (p *planner) canBind(d *volumemove.Directory) bool {
	v := p.now.volumes[d.Volume]
	if v == nil || resource.PlaceOf(v).Node != d.Node {
		return false
	}
	return !handover.VolumeStateOf(v.Annotations).Blocks() && !volumemove.WaitOf(v).Has(volumemove.WaitSetAside)
}

// awaits reports whether a volume is kept, and has no claim of another name.
func awaits(v *corev1.PersistentVolume, claim *object) bool {
	ref := v.Spec.ClaimRef
	if ref == nil {
		return true
	}
	isOwn := ref.UID == claim.GetUID()
	isNamesake := ref.Namespace == claim.GetNamespace() && ref.Name == claim.GetName()
	if !isOwn && !isNamesake {
		return false
	}
	isReserved := ref.UID == ""
	if isReserved || v.Status.Phase == corev1.VolumeFailed {
		return true
	}
	isAboutToBeKept := isOwn && v.Status.Phase == corev1.VolumeBound && (resource.IsLocalData(v) || replica.Is(v))
	if deletedvolume.Is(v) || isAboutToBeKept {
		return true
	}
	retains := v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
	isFree := v.Status.Phase == corev1.VolumeReleased || isOwn
	return retains && isFree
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

// planChoice lets a claim wait if other data may be newer than its backup, and reports whether it does.
// A time or a backup in the request is the choice of the backup.
func (p *planner) planChoice(s *step, v verdict) bool {
	if !p.wantsNewestData() {
		return false
	}
	switch v {
	case fillInPlace, reportLost:
		return p.planWaitInPlace(s)
	case keepData, keepRestored: // its node may not have reported yet
		present := p.now.volumes[text(s.present, "spec", "volumeName")]
		return handover.VolumeStateOf(present.Annotations) != handover.VolumeCreated &&
			volumemove.WaitOf(present).Has(volumemove.WaitChoice) && p.planWaitInPlace(s)
	case fillNew, holdPods:
		return p.planPlaceholder(s)
	}
	return false
}

// planWaitInPlace keeps an earlier command's wait, because only a choice ends that.
func (p *planner) planWaitInPlace(s *step) bool {
	present := p.now.volumes[text(s.present, "spec", "volumeName")]
	choice := volumemove.WaitOf(present).Choice
	switch l := p.locate(s.object); {
	case choice == nil && l.Waits():
		choice = l.Choice(p.waiting(s, present))
	case choice == nil:
		return false
	case choice.AwaitsDisk(), choice.Earlier != "": // a disk may be mounted by now
		if l.Newest != nil {
			l.Candidates = []volumemove.Directory{*l.Newest}
		}
		earlier := choice.Earlier
		choice = l.Choice(p.waiting(s, present))
		choice.Earlier = earlier
	}
	s.dataLost = true
	s.problem = "its pods wait, because " + choice.String()
	return true
}

func (p *planner) planPlaceholder(s *step) bool {
	l := p.locate(s.object)
	node := p.nodeToWaitOn(l)
	if node == "" {
		return false
	}
	model := &corev1.PersistentVolume{}
	if saved := p.savedVolume(s.object); saved != nil {
		model = saved.DeepCopy()
	} else if err := p.describeVolume(model, s.object); err != nil {
		s.problem = "its newest data is in doubt, and its size cannot be read: " + err.Error()
		return true
	}
	model.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{}}
	model.Spec.NodeAffinity = resource.OnNode(node)
	model.Spec.StorageClassName = text(s.Unstructured, "spec", "storageClassName")
	placeholder := placeholderFor(s.object, model)
	for n, first := 2, placeholder.Name; s.present == nil && p.now.volumes[placeholder.Name] != nil; n++ {
		placeholder.Name = fmt.Sprint(first, "-", n) // an earlier restore has left its own
		placeholder.Spec.Local.Path = placeholder.Name
	}
	wait := volumemove.Wait{Reason: volumemove.WaitChoice, Choice: l.Choice(p.waiting(s, placeholder))}
	wait.Begin(placeholder).Apply(placeholder)
	s.data = &claimData{volume: placeholder.Name, placeholder: placeholder}
	s.dataLost = true
	s.problem = "its pods wait, because " + wait.Choice.String()
	return true
}

// describeVolume is for a claim that was bound after the backup.
func (p *planner) describeVolume(v *corev1.PersistentVolume, o *object) error {
	var claim corev1.PersistentVolumeClaim
	err := runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, &claim)
	v.Spec.Capacity = claim.Spec.Resources.Requests
	v.Spec.AccessModes = claim.Spec.AccessModes
	v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	return err
}

// nodeToWaitOn returns "" unless the claim waits for data on a node. A CSI volume is not among the candidates.
func (p *planner) nodeToWaitOn(l claimdata.Location) string {
	nodes := slices.Sorted(maps.Keys(l.Unmounted))
	for _, d := range l.Candidates {
		nodes = append(nodes, d.Holder())
	}
	for _, node := range nodes {
		if p.now.nodes[node] != nil {
			return node
		}
	}
	return ""
}

func (p *planner) waiting(s *step, on *corev1.PersistentVolume) claimdata.Waiting {
	return claimdata.Waiting{
		Claim: s.GetNamespace() + "/" + s.GetName(), On: resource.PlaceOf(on),
		Replicated: replica.Is(p.savedVolume(s.object)), Measure: p.measure,
	}
}
