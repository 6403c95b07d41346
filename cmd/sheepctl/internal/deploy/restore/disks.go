package restore

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcontent"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/claimdata"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
)

// disks is what a restore has seen of the nodes' volumes. Its methods do no I/O.
type disks struct {
	byNode    map[string]volumemove.Copies
	backups   []volumebackup.Backup // nil if they cannot be listed
	handovers []claimdata.Handover
	saved     backupcontent.Objects
	header    backup.Header
	epoch     uint64 // of the restored cluster, or 0 before that runs
}

func newDisks(saved backupcontent.Objects, header backup.Header) *disks {
	return &disks{byNode: map[string]volumemove.Copies{}, saved: saved, header: header}
}

func (d *disks) hasAsked(node string) bool {
	_, asked := d.byNode[node]
	return asked
}

// isUnseen reports whether a node may have more directories. "" stands for the replicated volumes.
func (d *disks) isUnseen(node string) bool {
	if node != "" {
		return !d.hasAsked(node) || d.byNode[node].Problem != ""
	}
	return slices.ContainsFunc(d.saved.Nodes, func(n corev1.Node) bool { return !d.hasAsked(n.Name) })
}

// unseenNodes returns those of the backup that could receive a volume.
func (d *disks) unseenNodes() []string {
	return dialogue.Collect(d.saved.Nodes, func(n corev1.Node) (string, bool) {
		return n.Name, !d.hasAsked(n.Name) && slices.Contains(n.Status.DeclaredFeatures, nodefeature.VolumeMoves)
	})
}

// find returns nil unless the directory is known to exist.
func (d *disks) find(place volumemove.Place) *volumemove.Directory {
	all := d.all()
	if i := slices.IndexFunc(all, func(dir volumemove.Directory) bool { return dir.Place == place && !dir.Erased }); i >= 0 {
		return &all[i]
	}
	return nil
}

// hasCopy reports whether a node has the files of a volume.
func (d *disks) hasCopy(node string, place volumemove.Place) bool {
	return slices.ContainsFunc(d.byNode[node].Directories, func(dir volumemove.Directory) bool { return dir.Place == place && !dir.Erased })
}

// lacks reports whether a directory is known not to exist.
func (d *disks) lacks(place volumemove.Place) bool {
	return !d.isUnseen(place.Node) && d.find(place) == nil
}

func (d *disks) all() []volumemove.Directory {
	var all []volumemove.Directory
	for _, node := range slices.Sorted(maps.Keys(d.byNode)) {
		all = append(all, d.byNode[node].Directories...)
	}
	return volumemove.Joined(all)
}

// boundClaims returns the volumes of all claims of the classes local and replicated, on whatever node.
func boundClaims(volumes []corev1.PersistentVolume, claims []corev1.PersistentVolumeClaim) (bound []transfer.LocalVolume) {
	for _, claim := range claims {
		i := slices.IndexFunc(volumes, func(v corev1.PersistentVolume) bool {
			return v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID == claim.UID
		})
		if i < 0 || wire.ClaimEphemeral(&claim) {
			continue
		}
		if v := &volumes[i]; resource.IsLocalData(v) || replica.Is(v) {
			name := claim.Namespace + "/" + claim.Name
			bound = append(bound, transfer.LocalVolume{PersistentVolume: v, Old: resource.NodeOfVolume(v), Stays: true, Claim: name, Owner: claim.ObjectMeta})
		}
	}
	return bound
}

// savedVolume returns the one that a claim has in the backup, or nil.
func (d *disks) savedVolume(v transfer.LocalVolume) *corev1.PersistentVolume {
	i := slices.IndexFunc(d.saved.Volumes, func(saved corev1.PersistentVolume) bool {
		return saved.Spec.ClaimRef != nil && saved.Spec.ClaimRef.UID == v.Owner.UID
	})
	if i < 0 {
		return nil
	}
	return &d.saved.Volumes[i]
}

// isSettled reports whether an operator has chosen a claim's data since the restore began.
func (d *disks) isSettled(v transfer.LocalVolume) bool {
	saved := d.savedVolume(v)
	return saved != nil && !v.Waits() && volumemove.ChosenAt(v.PersistentVolume).After(volumemove.ChosenAt(saved))
}

// locate takes a claim of the backup or of the restored cluster. For one that waits, it begins at the backup's volume.
func (d *disks) locate(v transfer.LocalVolume) claimdata.Location {
	e := claimdata.Evidence{Directories: d.all(), Backups: d.backups, Unmounted: map[string]string{}}
	e.Unseen = func(node string) bool { return node == "" || d.isUnseen(node) } // no record shows a missing disk of replicas
	e.Epoch, e.Handovers = d.epoch, d.handovers
	for node, copies := range d.byNode {
		if copies.Problem != "" {
			e.Unmounted[node] = copies.Problem
			e.MayHideForks = e.MayHideForks || d.mayHideForks(node)
		}
	}
	volume := v.PersistentVolume
	if saved := d.savedVolume(v); saved != nil && v.Waits() {
		volume = saved
	}
	c := claimdata.Claim{
		Object: &v.Owner, Place: resource.PlaceOf(volume), Bound: true,
		Time: d.header.Created, Revision: d.header.Revision, Chosen: volumemove.ChosenAt(volume),
	}
	c.Suspects = d.suspects(volume)
	return e.Locate(c)
}

// suspects returns where v0.8.0 may have moved or restored a volume. No trace leads there, except from a move's original.
func (d *disks) suspects(volume *corev1.PersistentVolume) (places []volumemove.Place) {
	node := holdersOf(volume)[0]
	hadLabels := slices.ContainsFunc(d.saved.Nodes, func(n corev1.Node) bool {
		return n.Name == node && slices.Contains(n.Status.DeclaredFeatures, nodefeature.VolumeLabels)
	})
	if hadLabels {
		return nil
	}
	for _, dir := range d.all() {
		isSaved := slices.ContainsFunc(d.saved.Volumes, func(v corev1.PersistentVolume) bool {
			return v.Name == dir.Volume && !volumemove.IsIncoming(&v)
		})
		isProvisioned := strings.HasPrefix(dir.Volume, "pvc-") && !strings.Contains(dir.Volume, ".")
		hasNoRecord := dir.Claim == "" && dir.Left == nil && !dir.Erased
		if isProvisioned && hasNoRecord && !isSaved {
			places = append(places, dir.Place)
		}
	}
	if replica.Is(volume) {
		return slices.DeleteFunc(places, func(place volumemove.Place) bool { return place.Node != "" })
	}
	for _, name := range d.unseenNodes() {
		places = append(places, volumemove.Place{Node: name})
	}
	return places
}

// mayHideForks reports whether a node lacks a disk with a volume that the backup does not have there.
func (d *disks) mayHideForks(node string) bool {
	return slices.ContainsFunc(d.byNode[node].Hidden, func(volume string) bool {
		place := volumemove.Place{Node: node, Volume: volume}
		return !slices.ContainsFunc(d.saved.Volumes, func(v corev1.PersistentVolume) bool { return resource.PlaceOf(&v) == place })
	})
}

// keeps reports whether a claim goes on with its volume, on the same nodes.
func keeps(v transfer.LocalVolume, l claimdata.Location) bool {
	if l.Newest == nil || l.Newest.Place != v.Place() {
		return false
	}
	r, nodes := l.Newest.Replica, holdersOf(v.PersistentVolume)
	return r == nil || r.Epoch == 0 || r.IsOn(nodes[0], nodes[len(nodes)-1])
}

// mustHold reports whether pods could start on a claim's volume although that is not decided. A node refuses a local
// directory that is missing, or that the claim has left. A claim never waits for a choice on a volume that has a
// directory, because no backup can be filled in there.
func (d *disks) mustHold(v transfer.LocalVolume, l claimdata.Location) bool {
	if keeps(v, l) || (l.Newest == nil && !l.Waits()) {
		return false
	}
	own := d.find(v.Place())
	switch {
	case replica.Is(v.PersistentVolume): // only a local volume can wait for any choice
		return own != nil || l.Contested || (!d.isUnseen("") && l.Waits())
	case own != nil:
		return own.Left == nil || l.Waits()
	case v.Waits():
		return false
	case d.mayHideForks(v.Old): // its pods would start as soon as the disk is mounted
		return slices.Contains(d.byNode[v.Old].Hidden, v.Name)
	}
	return l.Contested && !d.hasAsked(v.Old)
}

// plan says which claims get another directory than the backup names, and which will wait. It also returns their
// volumes' names.
func (d *disks) plan(measure func(volumemove.Place) int64) (p dialogue.Plan, decided []string) {
	var unfound []string
	for _, v := range boundClaims(d.saved.Volumes, d.saved.Claims) {
		l := d.locate(v)
		if unused := l.DescribeUnused(v.Claim); unused != "" {
			p.Say("warning: %s", unused)
		}
		hasEvidence := l.Contested || len(l.Unmounted) > 0
		mayYetRespond := d.isUnseen(v.Old) && !d.hasAsked(v.Old)
		switch {
		case keeps(v, l):
		case l.Newest != nil:
			p.Say("%s has changed its volume since the backup, and will get its newest data: %s. Its pods restart",
				v, l.Newest.Where())
			decided = append(decided, v.Name)
		case l.Waits() && (hasEvidence || !mayYetRespond):
			p.Cost("the pods of %s may have to wait for your choice, because %s", v, l.Summary(measure))
			decided = append(decided, v.Name)
		case v.Old != "":
			unfound = append(unfound, v.String())
		}
	}
	if nodes := d.unseenNodes(); len(nodes) > 0 {
		dialogue.About(unfound, p.Say, "warning: no listed machine has the data of %s. These nodes may have it, and are asked "+
			"if they return: %s", dialogue.Some(nodes))
	}
	return p, decided
}

// forgotten names the data of the claims that were created after the backup, and how to get it back.
func (d *disks) forgotten() (warnings []string) {
	for _, dir := range d.all() {
		isSaved := slices.ContainsFunc(d.saved.Claims, func(c corev1.PersistentVolumeClaim) bool { return c.Namespace+"/"+c.Name == dir.Claim })
		if !isSaved && dir.IsNewerThanBackup(d.header.Created) {
			warnings = append(warnings, fmt.Sprintf("claim %s is newer than the backup, and its data stays unused in %s (%s). "+
				"Its manifest gives it an empty volume: apply that, and then %s", dir.Claim, dir.Where(), dir.DescribeUse(), dir.DescribeTaking(dir.Claim)))
		}
	}
	return warnings
}
