package findings

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

const claimCheck, claimResource = "claim", "persistentvolumeclaims"

func subjectOfClaim(claim name) string { return subjectOf(claimResource, claim.Namespace, claim.Name) }

func (v *view) isPending(claim name) bool {
	c := byName(&v.claims, v.Claims)[claim]
	return c != nil && c.Status.Phase == corev1.ClaimPending
}

// checkClaims finds those that stay Pending, or have lost their volume.
func checkClaims(v *view, out *results) {
	for _, claim := range v.Claims {
		c := out.aboutObject(claimResource, claim.Namespace, claim.Name)
		switch {
		case claim.DeletionTimestamp != nil:
			deletedClaim(v, c, claim)
		case isRestoring(v, claim.Spec.VolumeName):
		case claim.Status.Phase == corev1.ClaimLost:
			c.add(Failed, "its volume "+claim.Spec.VolumeName+" no longer exists", "create the PersistentVolume again, or restore the claim from a backup").Effect = "no pod can mount it"
		case claim.Status.Phase == corev1.ClaimPending && v.age(claim) >= pendingGrace:
			pendingClaim(v, c, claim)
		case claim.Status.Phase == corev1.ClaimBound:
			claimData(v, c, claim)
		}
	}
}

// deletedClaim reports one that lasts only as long as a running pod.
func deletedClaim(v *view, c topic, claim *corev1.PersistentVolumeClaim) {
	bound := v.volumeOf(nameOf(claim))
	i := slices.IndexFunc(v.Pods, func(p *corev1.Pod) bool {
		return p.Namespace == claim.Namespace && deletedvolume.HoldsClaim(p, claim.Name)
	})
	if bound == nil || i < 0 {
		return
	}
	message := "it was deleted, and lasts only while pod " + v.Pods[i].Name + " uses it"
	f := c.variant("deleted").add(Failed, message, deletedvolume.Rescue(claim, bound))
	f.Effect = "when that pod ends or is replaced, " + deletedvolume.Fate(claim, bound)
}

// wayBackTo says how a claim that does not exist gets its kept volume, which is newer than any backup. It is "" without one.
func (v *view) wayBackTo(claim name) string {
	if v.missing(claimInput) != nil || byName(&v.claims, v.Claims)[claim] != nil {
		return ""
	}
	var last *corev1.PersistentVolume
	for _, kept := range v.Volumes {
		ref := kept.Spec.ClaimRef
		if ref == nil || claim != (name{Namespace: ref.Namespace, Name: ref.Name}) || kept.DeletionTimestamp != nil {
			continue
		}
		if ref.UID == "" && kept.Status.Phase != corev1.VolumeBound {
			return "create its claim " + claim.Name + " from your manifest: volume " + kept.Name + " is reserved for it"
		}
		isLater := last == nil || deletedvolume.OldestFirst(last, kept) < 0
		if deletedvolume.Is(kept) && volumemove.SwitchOf(kept) == nil && isLater {
			last = kept
		}
	}
	if last == nil {
		return ""
	}
	return fmt.Sprintf("if its claim was deleted by mistake, run `%s` before %s. Then create the claim, which otherwise starts empty",
		deletedvolume.ReserveCommand(last.Name), deletedvolume.Until(last))
}

// blockedVolume returns the local volume of a claim if its node lets no pod start on it, or nil.
func (v *view) blockedVolume(claim name) *corev1.PersistentVolume {
	bound := v.volumeOf(claim)
	if bound == nil || !handover.VolumeStateOf(bound.Annotations).Blocks() {
		return nil
	}
	return bound
}

// claimData reports a directory that is missing, or may lack the last writes.
func claimData(v *view, c topic, claim *corev1.PersistentVolumeClaim) {
	blocked := v.blockedVolume(name{Namespace: claim.Namespace, Name: claim.Name})
	if blocked == nil {
		return
	}
	remedy := "mount its disk, or run `sheepctl backup restore-volume %s/%s`. " +
		"After a complete copy of its files, or to start with an empty volume, run `sheepctl volume accept %[1]s/%[2]s`"
	diverged := handover.VolumeStateOf(blocked.Annotations) == handover.VolumeDiverged
	if diverged {
		remedy = "do as the message says; the pods start by themselves when their last directory is back. " +
			"To go on with the present one, without the writes that it may lack, run `sheepctl volume accept %s/%s`"
	}
	remedy = fmt.Sprintf(remedy, claim.Namespace, claim.Name)
	switch set := setWithData(v, nameOf(claim)); {
	case set == nil:
	case diverged:
		remedy += ". But other members of " + set.String() + " have newer data: if they replicate it, " +
			"first move the present directory aside, and follow the database's steps for a lost member"
	default:
		remedy = "mount its disk. If that is lost, choose, because other members of " + set.String() +
			" have their data. " + set.Choice(claim.Name, "")
	}
	// The agent writes this for people, and the remedy refers to it.
	message := "node " + resource.NodeOfVolume(blocked) + ": " + blocked.Annotations[handover.AnnotationVolumeProblem]
	if choice := volumemove.WaitOf(blocked).Choice; choice != nil { // a restore has seen all nodes
		message, remedy = "its pods wait for your choice of their data", "choose, because "+choice.String()
	}
	f := c.add(Failed, message, remedy)
	f.Effect = "no pod can start on it, and it is not backed up"
}

func pendingClaim(v *view, c topic, claim *corev1.PersistentVolumeClaim) {
	className, reason := ptr.Deref(claim.Spec.StorageClassName, ""), v.latestWarning(claim.UID)
	remedy := fmt.Sprintf("check its size, access modes and StorageClass with `sheepctl describe pvc %s -n %s`", claim.Name, claim.Namespace)
	i := slices.IndexFunc(v.StorageClasses, func(class *storagev1.StorageClass) bool { return class.Name == className })
	impliedLocal := i < 0 && className == "local-path"
	mayWait := impliedLocal || v.missing(storageClassInput) != nil || i >= 0 && ptr.Deref(v.StorageClasses[i].VolumeBindingMode, "") == storagev1.VolumeBindingWaitForFirstConsumer
	node := claim.Annotations[volume.AnnSelectedNode]
	switch {
	case mayWait && node == "" && reason == "" && claim.Spec.VolumeName == "":
		return // it waits for its first pod, as it should
	case i < 0 && className == replica.Class && !mayWait:
		reason, remedy = "no node can hold a replicated volume", "give two nodes "+replica.Requirements+"; `sheepctl cluster up` installs the packages"
	case i < 0 && className != "" && !mayWait:
		reason, remedy = "there is no StorageClass "+className, "create that class, or create the claim again with one that `sheepctl get storageclasses` lists"
	case reason == "":
		reason = "no volume matches it, and none was provisioned"
	}
	c.causedBy(v.downKey(node)).quote(Warning, "it is still Pending", reason, remedy).Effect = "no pod that mounts it can start"
}
