package persistentvolume

import (
	"testing"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

func TestDeletedLocalClassIsNoSecondDefault(t *testing.T) {
	for othersDefault, want := range map[string]bool{"true": false, "false": true} {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			local := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: volumeutil.LocalClass}}
			c.Settle(Plan)
			plantest.Create(c, &storagev1.StorageClass{
				ObjectMeta:  metav1.ObjectMeta{Name: "nas", Annotations: map[string]string{resource.AnnotationDefaultClass: othersDefault}},
				Provisioner: "example.com/nas",
			})
			plantest.Remove(c, plantest.Read(c, local))
			c.Settle(Plan)
			if got := resource.IsDefaultClass(plantest.Read(c, local)); got != want {
				t.Errorf("another class is the default: %s; local is one: %t", othersDefault, got)
			}
		})
	}
}
