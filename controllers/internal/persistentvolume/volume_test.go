package persistentvolume

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// An exported volume has the UID that its claim had before the export.
func TestImportedVolumeIsNotReclaimed(t *testing.T) {
	local := corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "pvc-old"}}
	csi := corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: "disk.example.com", VolumeHandle: "1"}}
	nfs := corev1.PersistentVolumeSource{NFS: &corev1.NFSVolumeSource{Server: "files.test", Path: "/"}}
	for name, test := range map[string]struct {
		source      corev1.PersistentVolumeSource
		annotations map[string]string
		claimFirst  bool
	}{
		"local, before its claim":       {source: local},
		"local, after its claim":        {source: local, claimFirst: true},
		"CSI, applied before its claim": {source: csi, annotations: map[string]string{corev1.LastAppliedConfigAnnotation: "{}"}},
		"CSI, created before its claim": {source: csi, annotations: map[string]string{volumeutil.AnnotationProvisionedBy: "disk.example.com"}},
		"NFS, created before its claim": {source: nfs, annotations: map[string]string{volumeutil.AnnotationProvisionedBy: "example.com/nas"}},
		"CSI, after its claim":          {source: csi, claimFirst: true},
	} {
		t.Run(name, func(t *testing.T) {
			storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
				v, claim := plantest.Volume("pvc-old", "", "1Gi"), plantest.Claim("data", "", "1Gi")
				v.Annotations, v.Spec.PersistentVolumeSource, v.Spec.NodeAffinity = test.annotations, test.source, resource.OnNode("n1")
				v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
				v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "default", Name: "data", UID: "old"}
				claim.Spec.VolumeName, claim.Annotations = v.Name, map[string]string{volumeutil.AnnotationBindCompleted: "yes"}
				plantest.Create(c, v)
				if !test.claimFirst {
					c.Settle(Plan)
				}
				plantest.Create(c, claim)
				c.Settle(Plan)
				if got := plantest.Read(c, v); got.DeletionTimestamp != nil || got.Status.Phase != corev1.VolumePending {
					t.Fatalf("the volume is %s, deleted at %v; want it Pending", got.Status.Phase, got.DeletionTimestamp)
				}
				c.WantEvents("VolumeKept", 1, `{"claimRef":{"uid":null}}`)
				plantest.Edit(c, v, func(v *corev1.PersistentVolume) { v.Spec.ClaimRef.UID = "" })
				c.Settle(Plan)
				if got := plantest.Read(c, claim).Status.Phase; got != corev1.ClaimBound {
					t.Errorf("after following the event, the claim is %s", got)
				}
			})
		})
	}
}

// A provisioner's late volume and an import differ only in what has become of the claim.
func TestVolumeThatArrivesAfterItsClaimIsDeleted(t *testing.T) {
	for name, test := range map[string]struct {
		volumeName string
		newLeader  bool
		want       corev1.PersistentVolumePhase
	}{
		"the claim never had it": {want: corev1.VolumeReleased},
		"the claim had it":       {volumeName: "made", want: corev1.VolumePending},
		"the leader cannot know": {newLeader: true, want: corev1.VolumePending},
	} {
		storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
			planner := Controller(&c.Config).Plan
			claim := plantest.Claim("data", "nas", "1Gi")
			claim.Spec.VolumeName = test.volumeName
			plantest.Remove(c, plantest.Create(c, claim))
			c.Settle(planner)
			if test.newLeader {
				planner = Controller(&c.Config).Plan
			}
			v := plantest.Volume("made", "nas", "1Gi")
			v.Annotations = map[string]string{volumeutil.AnnotationProvisionedBy: "example.com/nas"}
			v.Spec.ClaimRef, v.Spec.PersistentVolumeReclaimPolicy = volumeutil.ClaimRef(claim), corev1.PersistentVolumeReclaimDelete
			plantest.Create(c, v)
			c.Settle(planner)
			if got := plantest.Read(c, v).Status.Phase; got != test.want {
				t.Errorf("%s: the volume is %s, want %s", name, got, test.want)
			}
		})
	}
}

func TestLocalVolumeOutlivesItsClaimWhileAPodUsesIt(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		claim, pod := plantest.Create(c, plantest.Claim("data", volumeutil.LocalClass, "1Gi")), plantest.Create(c, plantest.PodWithClaim("user", "data"))
		place(c, pod)
		v := plantest.Volume(plantest.Read(c, claim).Spec.VolumeName, "", "1Gi")
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, claim)))
		c.Settle(Plan)
		if plantest.Read(c, v).Status.Phase != corev1.VolumeBound {
			t.Fatal("the volume was released under its pod")
		}
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, pod)))
		c.Settle(Plan)
		if plantest.Read(c, v).Status.Phase != corev1.VolumeReleased {
			t.Error("the volume stays bound without a pod")
		}
	})
}
