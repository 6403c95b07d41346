package persistentvolume

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

func TestClassOfK3sGivesLocalVolumesUntilItExists(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		claim := plantest.Create(c, plantest.Claim("data", "local-path", "1Gi"))
		node := place(c, plantest.Create(c, plantest.PodWithClaim("first", "data")))
		if claim = plantest.Read(c, claim); claim.Status.Phase != corev1.ClaimBound {
			t.Fatalf("the claim is %s, the pod on %q", claim.Status.Phase, node)
		}
		v := plantest.Read(c, &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: claim.Spec.VolumeName}})
		if resource.NodeOfVolume(v) != node || !resource.IsLocalData(v) || v.Spec.StorageClassName != "local-path" {
			t.Errorf("volume = %+v, want a local one on %s", v.Spec, node)
		}

		const other = "rancher.io/local-path"
		plantest.Create(c, &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "local-path"}, Provisioner: other})
		later := plantest.Create(c, plantest.Claim("later", "local-path", "1Gi"))
		c.Settle(Plan)
		if got := plantest.Read(c, later).Annotations[volumeutil.AnnotationProvisioner]; got != other {
			t.Errorf("provisioner = %q, want %s", got, other)
		}
	})
}
