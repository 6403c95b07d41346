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
	for name, test := range map[string]struct {
		source      corev1.PersistentVolumeSource
		annotations map[string]string
		claimFirst  bool
	}{
		"local, before its claim":       {source: local},
		"local, after its claim":        {source: local, claimFirst: true},
		"CSI, applied before its claim": {source: csi, annotations: map[string]string{corev1.LastAppliedConfigAnnotation: "{}"}},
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

func TestLocalVolumeOutlivesItsClaimWhileAPodUsesIt(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		claim, pod := plantest.Create(c, plantest.Claim("data", volumeutil.LocalClass, "1Gi")), plantest.Create(c, plantest.PodWithClaim("user", "data"))
		place(c, pod)
		v := plantest.Volume(plantest.Read(c, claim).Spec.VolumeName, "", "1Gi")
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, claim)))
		c.Settle(Plan)
		if plantest.Read(c, v).DeletionTimestamp != nil {
			t.Fatal("the volume was deleted under its pod")
		}
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, pod)))
		c.Settle(Plan)
		if plantest.Read(c, v).DeletionTimestamp == nil {
			t.Error("the volume stays without a pod")
		}
	})
}
