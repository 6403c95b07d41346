package findings

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
)

const volumeBackupCheck = "volume-backup"

// checkVolumeBackups names the data that is in no backup, and the backups and restores of volumes that fail.
func checkVolumeBackups(v *view, out *results) {
	if err := v.Missing["volume backups"]; err != nil {
		out.unknown("cluster", err)
		return
	}
	if v.VolumeBackups == nil {
		return
	}
	status := v.VolumeBackups
	var unscheduled, unsupported []string
	saved, optOut := 0, "; to leave a claim out, annotate it with "+volumebackup.AnnotationBackup+"=false"
	for _, c := range status.Claims {
		switch {
		case c.OptedOut:
		case c.Unsupported:
			unsupported = append(unsupported, c.Namespace+"/"+c.Name)
		case !status.Enabled:
			unscheduled = append(unscheduled, c.Namespace+"/"+c.Name)
		case judgeVolumeBackup(v, out, c):
			saved++
		}
	}
	backupsOfMembers(v, out)
	targetInside(v, out)
	c := out.about("volumes")
	if len(unscheduled) > 0 {
		c.variant("off").add(Warning, "the data of these claims is in no backup: "+some(unscheduled),
			"run `sheepctl backup schedule --volumes`, which needs a target (--to)"+optOut).Effect = "it is lost with its node"
	}
	if len(unsupported) > 0 {
		c.variant("class").add(Warning, "the data of these claims is in no backup of the cluster, because their volumes are not of the class local: "+some(unsupported),
			"back them up with their storage system or with Velero"+optOut)
	}
	if saved > 0 {
		c.ok(fmt.Sprintf("claims with a current backup: %d", saved))
	}
	if !status.Enabled && v.Backups != nil && v.Backups.Schedule.Target != "" {
		imagesWithoutBackup(v, out)
	}
	for _, r := range status.Restores {
		if r.Error != "" {
			out.aboutObject(claimResource, r.Target().Namespace, r.Into).variant("restore").causedBy(v.downKey(r.Node)).
				because(r.Error).add(Failed, "its restore does not succeed", "correct the cause, and it is retried; to cancel it, delete volume "+r.Volume).Effect = "no pod can use the claim"
		}
	}
}

// targetInside is for an S3 target that a pod of this cluster serves.
func targetInside(v *view, out *results) {
	via := v.VolumeBackups.TargetInside
	if via == "" || v.Rehearsal {
		return
	}
	var leftOut []string
	for _, c := range v.VolumeBackups.Claims {
		if c.HoldsTarget {
			leftOut = append(leftOut, c.Namespace+"/"+c.Name)
		}
	}
	f := out.about("target").add(Warning, "the target of the backups is not outside the cluster: its endpoint leads to "+via,
		"give the schedule a bucket elsewhere with `sheepctl backup schedule --to`, or copy this bucket there regularly")
	f.Effect = "the backups are lost with the cluster, and a restore cannot read them"
	if len(leftOut) > 0 {
		f.Effect += "; the target's own claims are left out of them: " + some(leftOut)
	}
}

// mayRestore reports whether a claim does not exist, in a cluster that backs up its claims.
func (v *view) mayRestore(claim name) bool {
	absent := v.missing(claimInput) == nil && byName(&v.claims, v.Claims)[claim] == nil
	valid := len(validation.IsDNS1123Subdomain(claim.Name)) == 0 // a pod may name any text, and this goes into a command
	return absent && valid && v.VolumeBackups != nil && v.VolumeBackups.Enabled
}

func isRestoring(v *view, volume string) bool {
	return v.VolumeBackups != nil && slices.ContainsFunc(v.VolumeBackups.Restores, func(r volumebackup.Restore) bool { return r.Volume == volume && !r.Done })
}

// judgeVolumeBackup reports whether a claim has a current backup.
func judgeVolumeBackup(v *view, out *results, claim volumebackup.Claim) bool {
	c := out.aboutObject(claimResource, claim.Namespace, claim.Name)
	effect := "its data is in no backup"
	if !claim.Newest.IsZero() {
		effect = "its newest backup is " + duration.HumanDuration(max(0, v.clusterTime().Sub(claim.Newest))) + " old"
	}
	var f *draft
	switch {
	case claim.NoRestic:
		cause := out.about("node/" + claim.Node).variant("restic")
		key := volumeBackupCheck + ":node/" + claim.Node + ":restic"
		if !out.has(key) {
			cause.because(claim.Error).add(Failed, "restic is missing or unusable", "run `sheepctl cluster up`, or install restic 0.14 or later there; then run `sheepctl backup now`").
				Effect = "its volumes are not backed up"
		}
		f = c.causedBy(key).add(Failed, "its backup fails, because its node has no restic", "install restic on node "+claim.Node)
	case claim.Error != "":
		status := Warning // one failure leaves a recent backup
		if claim.Overdue || claim.Newest.IsZero() {
			status = Failed
		}
		cause := cmp.Or(v.downKey(claim.Node), v.exhaustedDiskKey(name{Namespace: claim.Namespace, Name: claim.Name}))
		f = c.causedBy(cause).because(claim.Error).
			add(status, "its backup fails", "correct the cause; it is retried, and `sheepctl backup now` does so at once")
		f.Planned = v.Maintenance && status == Warning
	case claim.Overdue:
		f = c.add(Failed, "its backup is overdue", "see its progress with `sheepctl backup volumes`; the data may be too large for the interval")
	case claim.Warning != "":
		c.variant("retention").quote(Warning, "", claim.Warning, "correct the cause, and run `sheepctl backup now`").Effect = "the target grows"
	}
	if f != nil {
		f.Effect = effect
	}
	if shrinkage := claim.Shrinkage(); shrinkage != "" {
		remedy := fmt.Sprintf("check its data and its dump command, and see `sheepctl backup volumes %s/%s`; "+
			"if this is intended, run `sheepctl annotate --overwrite -n %[1]s pvc %[2]s %s=%s`",
			claim.Namespace, claim.Name, volumebackup.AnnotationAcceptShrink, claim.LastFull.Time.Format(time.RFC3339))
		f = c.variant("shrunk").add(Warning, shrinkage, remedy)
		f.Effect = "its newest backup would restore almost nothing"
	}
	if claim.Damage != "" && claim.Error == "" { // until the next backup, the error says the same
		remedy := fmt.Sprintf("check the target's disks. To try one of those backups, list them with `sheepctl backup volumes %s/%s`, and run "+
			"`sheepctl backup restore-volume %[1]s/%[2]s --at ID --into NAME`. The finding ends when they expire", claim.Namespace, claim.Name)
		c.variant("damaged").add(Warning, claim.Damage, remedy).Effect = "their restore may fail; later backups share no data with them"
	}
	if claim.RestoreError != "" {
		f = c.variant("restore").because(claim.RestoreError).add(Warning, "the trial restore of its backup fails",
			"correct the cause, and run `sheepctl backup now`")
		f.Effect = "its node may be unable to restore it"
	}
	return f == nil && !claim.Newest.IsZero()
}

// imagesWithoutBackup is for a cluster whose backups are meant to outlive its machines.
func imagesWithoutBackup(v *view, out *results) {
	var names []string
	for _, i := range v.imports() {
		names = append(names, i.Name().String())
	}
	if len(names) > 0 {
		out.about("images").add(Warning, "these imported images are in no backup: "+some(names), "run `sheepctl backup schedule --volumes`").
			Effect = "no registry has them, so they are lost with the nodes"
	}
}
