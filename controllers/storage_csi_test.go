package controllers

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

func TestCSIOnlyClaimsGetNoPlainVolume(t *testing.T) {
	for want, ask := range map[string]func(*corev1.PersistentVolumeClaimSpec){
		"volumeMode Block":          func(s *corev1.PersistentVolumeClaimSpec) { s.VolumeMode = new(corev1.PersistentVolumeBlock) },
		"volumeAttributesClassName": func(s *corev1.PersistentVolumeClaimSpec) { s.VolumeAttributesClassName = new("gold") },
		"as dataSource": func(s *corev1.PersistentVolumeClaimSpec) {
			s.DataSource = &corev1.TypedLocalObjectReference{Kind: "PersistentVolumeClaim", Name: "source"}
		},
	} {
		withCSI(t, func(c *csiCluster) {
			create(c.testCluster, testVolume("free", localClass, "1Gi"))
			claim := testClaim("data", localClass, "1Gi")
			ask(&claim.Spec)
			create(c.testCluster, claim)
			c.scheduled(c.user("db", "data", "", ""), "does not support")
			c.tells("ProvisioningFailed", 1, want)
		})
	}
}

func TestCSIPopulatorRebindsItsVolume(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		claim := edit(c.testCluster, c.lateClaim("data"), func(claim *corev1.PersistentVolumeClaim) {
			claim.Spec.DataSourceRef = &corev1.TypedObjectReference{APIGroup: new("example.com"), Kind: "Import", Name: "x"}
		})
		prime := c.lateClaim("prime")
		v := create(c.testCluster, provisioned(prime))
		c.work()
		edit(c.testCluster, v, func(v *corev1.PersistentVolume) { v.Spec.ClaimRef = claimRef(claim) })
		c.work()
		if claim, prime = read(c.testCluster, claim), read(c.testCluster, prime); claim.Spec.VolumeName != v.Name || prime.Status.Phase != corev1.ClaimLost {
			c.t.Errorf("the claim has volume %q, the populator's is %s", claim.Spec.VolumeName, prime.Status.Phase)
		}
	})
}

// A provisioner deletes only volumes in the phase Released.
func TestCSIVolumesAreReleasedToTheirProvisioner(t *testing.T) {
	for _, story := range []string{"claim deleted", "volume deleted first", "static", "surplus"} {
		withCSI(t, func(c *csiCluster) {
			claim := c.lateClaim("data")
			v := create(c.testCluster, provisioned(claim))
			switch c.work(); story {
			case "volume deleted first":
				remove(c.testCluster, v)
			case "static":
				edit(c.testCluster, v, func(v *corev1.PersistentVolume) { v.Annotations = nil })
			}
			if c.work(); read(c.testCluster, v).Status.Phase != corev1.VolumeBound {
				c.t.Errorf("%s: released under its claim", story)
			}
			if story == "surplus" {
				v = provisioned(claim)
				v.Name = "second"
				create(c.testCluster, v)
			} else {
				remove(c.testCluster, claim)
			}
			c.work()
			if phase := read(c.testCluster, v).Status.Phase; phase != corev1.VolumeReleased {
				c.t.Errorf("%s: %s", story, phase)
			}
		})
	}
}

func TestCSIResizerAndAttributesClass(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		class := create(c.testCluster, &storagev1.VolumeAttributesClass{ObjectMeta: metav1.ObjectMeta{Name: "gold"}, DriverName: testDriver})
		claim := edit(c.testCluster, c.lateClaim("data"), func(claim *corev1.PersistentVolumeClaim) { claim.Spec.VolumeAttributesClassName = new("gold") })
		v := create(c.testCluster, provisioned(claim))
		c.work()
		c.tells("VolumeMismatch", 1, "volumeAttributesClassName does not match")
		edit(c.testCluster, v, func(v *corev1.PersistentVolume) {
			v.Spec.VolumeAttributesClassName, v.Annotations[annotationPreResizeCapacity] = new("gold"), "512Mi"
		})
		c.work()
		edit(c.testCluster, claim, func(claim *corev1.PersistentVolumeClaim) { claim.Spec.Resources.Requests = room("2Gi") })
		c.work()
		c.tells("ExternalExpanding", 1, "external-resizer")
		edit(c.testCluster, v, func(v *corev1.PersistentVolume) { v.Spec.Capacity, v.Annotations = room("2Gi"), nil })
		c.work()
		if s := read(c.testCluster, claim).Status; s.Capacity.Storage().String() != "512Mi" || ptr.Deref(s.CurrentVolumeAttributesClassName, "") != "gold" {
			c.t.Errorf("before the file system has grown: %+v", s)
		}
		remove(c.testCluster, class)
		for _, user := range []object{claim, v} {
			if c.work(); !c.exists(class) {
				c.t.Fatalf("the class is gone while %s names it", keyOf(user))
			}
			c.forceDelete(user)
		}
		if c.work(); c.exists(class) {
			c.t.Error("the unused class stays")
		}
	})
}

// An agent reports a deleted pod as finished before it unpublishes the pod's volumes.
func TestCSIVolumeIsNotReleasedWhileItIsPublished(t *testing.T) {
	withWriter(t, "", func(c *csiCluster, pod *corev1.Pod) {
		claim := read(c.testCluster, testClaim("data", "", "1Gi"))
		remove(c.testCluster, pod)
		remove(c.testCluster, claim)
		c.end(read(c.testCluster, pod), 0)
		if c.work(); !c.exists(claim) {
			c.t.Fatal("the claim is gone before its pod")
		}
		c.forceDelete(pod)
		if c.work(); c.exists(claim) {
			c.t.Error("the claim has outlived its pod")
		}
	})
}
