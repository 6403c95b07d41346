package deploy

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/nodefeature"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/volumemove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcontent"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/claimdata"
)

// disks is what a restore has seen of the nodes' local volumes. Its methods do no I/O.
type disks struct {
	byNode   map[string][]volumemove.Directory
	saved    backupcontent.Objects
	revision uint64 // of the backup
}

// add takes an agent's list, which may speak only for its own node.
func (d *disks) add(node string, list []volumemove.Directory) {
	d.byNode[node] = slices.DeleteFunc(list, func(dir volumemove.Directory) bool { return dir.Node != node })
}

func (d *disks) isUnseen(node string) bool {
	_, seen := d.byNode[node]
	return !seen
}

// unseenNodes returns those of the backup that could receive a volume.
func (d *disks) unseenNodes() []string {
	return collect(d.saved.Nodes, func(n corev1.Node) (string, bool) {
		return n.Name, d.isUnseen(n.Name) && slices.Contains(n.Status.DeclaredFeatures, nodefeature.VolumeMoves)
	})
}

// lacks reports whether a directory is known not to exist.
func (d *disks) lacks(place volumemove.Place) bool {
	exists := func(dir volumemove.Directory) bool { return dir.Place == place && !dir.Erased }
	return !d.isUnseen(place.Node) && !slices.ContainsFunc(d.byNode[place.Node], exists)
}

func (d *disks) all() (all []volumemove.Directory) {
	for _, node := range slices.Sorted(maps.Keys(d.byNode)) {
		all = append(all, d.byNode[node]...)
	}
	return all
}

// isUnchanged reports whether a claim keeps its directory, whatever the backups of its volume say.
func (d *disks) isUnchanged(v localVolume) bool {
	place := claimdata.PlaceOf(v.PersistentVolume)
	newest := d.locate(v, nil).Newest
	isRival := func(dir volumemove.Directory) bool {
		return dir.Claim == v.claim && dir.Place != place && dir.Revision > d.revision
	}
	return newest != nil && newest.Place == place && !slices.ContainsFunc(d.all(), isRival)
}

func (d *disks) locate(v localVolume, backups []volumebackup.Backup) claimdata.Location {
	e := claimdata.Evidence{Directories: d.all(), Backups: backups, Unseen: d.isUnseen}
	c := claimdata.Claim{Object: &v.owner, Place: claimdata.PlaceOf(v.PersistentVolume), Revision: d.revision, Bound: true}
	c.Suspects = d.suspects(c.Place.Node)
	return e.Locate(c)
}

// suspects returns where v0.8.0 may have moved a volume of a node. Once the original is erased, no trace leads there.
func (d *disks) suspects(node string) (places []volumemove.Place) {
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
		if isProvisioned && dir.Claim == "" && dir.Left == nil && !dir.Erased && !isSaved {
			places = append(places, dir.Place)
		}
	}
	for _, name := range d.unseenNodes() {
		places = append(places, volumemove.Place{Node: name})
	}
	return places
}

// namesakes returns the directories that a claim does not get, because they are those of a later claim with its name.
func (d *disks) namesakes(v localVolume, l claimdata.Location) []string {
	return collect(d.all(), func(dir volumemove.Directory) (string, bool) {
		isOwn := slices.Contains(dir.UIDs, v.owner.UID) || l.Newest != nil && l.Newest.Place == dir.Place
		isLater := dir.Claim == v.claim && dir.Revision > d.revision && dir.Left == nil && !dir.Erased
		return dir.Place.String(), isLater && !isOwn
	})
}

// plan says which claims get another directory than the backup names, and which will wait. It also returns their
// volumes' names.
func (d *disks) plan(backups []volumebackup.Backup) (p plan, decided []string) {
	var unfound []string
	for _, v := range localClaims(d.saved.Volumes, d.saved.Claims) {
		place := claimdata.PlaceOf(v.PersistentVolume)
		l := d.locate(v, backups)
		about(d.namesakes(v, l), p.say, "warning: a later claim had the name of %[2]s. Its data stays in %[1]s", v)
		switch {
		case l.Newest != nil && l.Newest.Place == place:
			forks := collect(d.all(), func(dir volumemove.Directory) (string, bool) {
				return dir.Place.String(), dir.Volume == v.Name && dir.Place != place && !dir.Erased
			})
			about(forks, p.say, "warning: %[2]s keeps its volume. Another copy stays unused: %[1]s", v)
		case l.Newest != nil:
			p.say("%s has changed its volume since the backup, and will get its newest data: %s. Its pods restart",
				v, l.Newest.Place)
			decided = append(decided, v.Name)
		case len(l.Candidates) > 0 && !d.isUnseen(place.Node):
			p.cost("the pods of %s may have to wait for your choice, because %s", v, l.Advice(v.claim, v.Name))
			decided = append(decided, v.Name)
		default:
			unfound = append(unfound, v.String())
		}
	}
	if nodes := d.unseenNodes(); len(nodes) > 0 {
		about(unfound, p.say, "warning: no listed machine has the data of %s. These nodes may have it, and are asked "+
			"if they return: %s", some(nodes))
	}
	return p, decided
}
