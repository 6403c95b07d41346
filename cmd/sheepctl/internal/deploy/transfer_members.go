package deploy

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/members"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

// awaitsChoice takes a set, and the advice for its member.
const awaitsChoice = "waits for your choice, because other members of %s have newer data than its backup. %s"

// memberData says which members have their data. An old copy has forgotten what it has acknowledged, so only the
// operator may put it beside those.
type memberData struct {
	sets []*members.Set
	lost map[string]bool // the claims that lack their data, by "namespace/name"
}

// addLocal takes the volumes that this command deals with. The state of any other volume is that in its annotations.
func (d memberData) addLocal(own []localVolume, present map[string]bool, all []corev1.PersistentVolume) {
	for _, v := range all {
		if ref := v.Spec.ClaimRef; ref != nil && v.Status.Phase == corev1.VolumeBound &&
			handover.VolumeStateOf(v.Annotations) == handover.VolumeMissing {
			d.lost[ref.Namespace+"/"+ref.Name] = true
		}
	}
	for _, v := range own {
		d.lost[v.claim] = !present[v.Name]
	}
}

// addReplicas counts a copy that is left as data, although it may be outdated.
func (d memberData) addReplicas(replicas []lostVolume) {
	for _, v := range replicas {
		d.lost[v.String()] = v.survivor == ""
	}
}

// undecided returns the set of a lost claim that has a backup, if another member has its data. Otherwise it is nil.
func (d memberData) undecided(claim *metav1.ObjectMeta, backups []volumebackup.Backup) *members.Set {
	set, _ := members.Of(d.sets, claim.Namespace, claim.Name)
	isLost := func(name string) bool { return d.lost[claim.Namespace+"/"+name] }
	if set == nil || !isLost(claim.Name) || !set.HasData(isLost) {
		return nil
	}
	if b, saved := volumebackup.NewestOf(backups, claim); !saved || b.Dump {
		return nil
	}
	return set
}

// plan says which of some claims will wait for the operator, and which sets get backups of different instants.
func (d memberData) plan(claims []*metav1.ObjectMeta, backups []volumebackup.Backup) (p plan) {
	var chosen []volumebackup.Backup
	for _, claim := range claims {
		name := claim.Namespace + "/" + claim.Name
		b, saved := volumebackup.NewestOf(backups, claim)
		if set := d.undecided(claim, backups); set != nil {
			p.cost("claim %s gets no backup unasked, because other members of %s have newer data. "+
				"Its pod will wait until you choose between an empty volume and the backup", name, set)
		} else if d.lost[name] && saved && !b.Dump {
			chosen = append(chosen, b)
		}
	}
	return append(p, d.planDistances(chosen)...)
}

// planDistances warns of the sets whose members get backups of different instants.
func (d memberData) planDistances(chosen []volumebackup.Backup) (p plan) {
	for _, set := range d.sets {
		if warning := volumes.ApartWarning(set, chosen); warning != "" {
			p.say("warning: %s", warning)
		}
	}
	return p
}

// readMembers reads what the cluster knows now. It keeps the sets of the plan, whose pods may be gone since.
func (x *transfer) readMembers(ctx context.Context, own []localVolume, present map[string]bool) (err error) {
	if x.members.sets == nil {
		if x.members.sets, err = x.listSets(ctx); err != nil {
			return err
		}
	}
	all, err := listOf[corev1.PersistentVolume](ctx, x.first(), volumesPath)
	x.members.addLocal(own, present, all)
	return err
}

// withoutUndecided returns the volumes for which the operator need not choose.
func (d memberData) withoutUndecided(all []localVolume, backups []volumebackup.Backup) []localVolume {
	return slices.DeleteFunc(slices.Clone(all), func(v localVolume) bool { return d.undecided(&v.owner, backups) != nil })
}

func claimsOfVolumes(all []localVolume) (claims []*metav1.ObjectMeta) {
	for _, v := range all {
		claims = append(claims, &v.owner)
	}
	return claims
}
