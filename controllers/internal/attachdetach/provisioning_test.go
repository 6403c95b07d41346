package attachdetach_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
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
			plantest.Create(c.Cluster, plantest.Volume("free", volumeutil.LocalClass, "1Gi"))
			claim := plantest.Claim("data", volumeutil.LocalClass, "1Gi")
			ask(&claim.Spec)
			plantest.Create(c.Cluster, claim)
			c.scheduled(c.user("db", "data", "", ""), "does not support")
			c.WantEvents("ProvisioningFailed", 1, want)
		})
	}
}

func TestCSIPopulatorRebindsItsVolume(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		claim := plantest.Edit(c.Cluster, c.lateClaim("data"), func(claim *corev1.PersistentVolumeClaim) {
			claim.Spec.DataSourceRef = &corev1.TypedObjectReference{APIGroup: new("example.com"), Kind: "Import", Name: "x"}
		})
		prime := c.lateClaim("prime")
		v := plantest.Create(c.Cluster, provisioned(prime))
		c.work()
		plantest.Edit(c.Cluster, v, func(v *corev1.PersistentVolume) { v.Spec.ClaimRef = volumeutil.ClaimRef(claim) })
		c.work()
		if claim, prime = plantest.Read(c.Cluster, claim), plantest.Read(c.Cluster, prime); claim.Spec.VolumeName != v.Name || prime.Status.Phase != corev1.ClaimLost {
			c.T.Errorf("the claim has volume %q, the populator's is %s", claim.Spec.VolumeName, prime.Status.Phase)
		}
	})
}

// A provisioner deletes only volumes in the phase Released.
func TestCSIVolumesAreReleasedToTheirProvisioner(t *testing.T) {
	for _, story := range []string{"claim deleted", "volume deleted first", "static", "surplus"} {
		withCSI(t, func(c *csiCluster) {
			claim := c.lateClaim("data")
			v := plantest.Create(c.Cluster, provisioned(claim))
			switch c.work(); story {
			case "volume deleted first":
				plantest.Remove(c.Cluster, v)
			case "static":
				plantest.Edit(c.Cluster, v, func(v *corev1.PersistentVolume) { v.Annotations = nil })
			}
			c.work()
			if plantest.Read(c.Cluster, v).Status.Phase != corev1.VolumeBound {
				c.T.Errorf("%s: released under its claim", story)
			}
			if story == "surplus" {
				v = provisioned(claim)
				v.Name = "second"
				plantest.Create(c.Cluster, v)
			} else {
				plantest.Remove(c.Cluster, claim)
			}
			c.work()
			if phase := plantest.Read(c.Cluster, v).Status.Phase; phase != corev1.VolumeReleased {
				c.T.Errorf("%s: %s", story, phase)
			}
		})
	}
}

func TestCSIResizerAndAttributesClass(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		class := plantest.Create(c.Cluster, &storagev1.VolumeAttributesClass{ObjectMeta: metav1.ObjectMeta{Name: "gold"}, DriverName: testDriver})
		claim := plantest.Edit(c.Cluster, c.lateClaim("data"), func(claim *corev1.PersistentVolumeClaim) { claim.Spec.VolumeAttributesClassName = new("gold") })
		v := plantest.Create(c.Cluster, provisioned(claim))
		c.work()
		c.WantEvents("VolumeMismatch", 1, "volumeAttributesClassName does not match")
		plantest.Edit(c.Cluster, v, func(v *corev1.PersistentVolume) {
			v.Spec.VolumeAttributesClassName, v.Annotations[volumeutil.AnnotationPreResizeCapacity] = new("gold"), "512Mi"
		})
		c.work()
		plantest.Edit(c.Cluster, claim, func(claim *corev1.PersistentVolumeClaim) { claim.Spec.Resources.Requests = plantest.Storage("2Gi") })
		c.work()
		c.WantEvents("ExternalExpanding", 1, "external-resizer")
		plantest.Edit(c.Cluster, v, func(v *corev1.PersistentVolume) { v.Spec.Capacity, v.Annotations = plantest.Storage("2Gi"), nil })
		c.work()
		if s := plantest.Read(c.Cluster, claim).Status; s.Capacity.Storage().String() != "512Mi" || ptr.Deref(s.CurrentVolumeAttributesClassName, "") != "gold" {
			c.T.Errorf("before the file system has grown: %+v", s)
		}
		plantest.Remove(c.Cluster, class)
		for _, user := range []plan.Object{claim, v} {
			c.work()
			if !c.Exists(class) {
				c.T.Fatalf("the class is gone while %s names it", plan.KeyOf(user))
			}
			c.forceDelete(user)
		}
		c.work()
		if c.Exists(class) {
			c.T.Error("the unused class stays")
		}
	})
}

// An agent reports a deleted pod as finished before it unpublishes the pod's volumes.
func TestCSIVolumeIsNotReleasedWhileItIsPublished(t *testing.T) {
	withWriter(t, "", func(c *csiCluster, pod *corev1.Pod) {
		claim := plantest.Read(c.Cluster, plantest.Claim("data", "", "1Gi"))
		plantest.Remove(c.Cluster, pod)
		plantest.Remove(c.Cluster, claim)
		c.EndPod(plantest.Read(c.Cluster, pod), 0)
		c.work()
		if !c.Exists(claim) {
			c.T.Fatal("the claim is gone before its pod")
		}
		c.forceDelete(pod)
		c.work()
		if c.Exists(claim) {
			c.T.Error("the claim has outlived its pod")
		}
	})
}
