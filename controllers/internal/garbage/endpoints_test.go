package garbage

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func TestEndpointsGoWithACollectedService(t *testing.T) {
	for _, cause := range []string{"owner", metav1.FinalizerDeleteDependents, metav1.FinalizerOrphanDependents} {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			named := func(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Namespace: "default", Name: name} }
			owner := plantest.Create(c, &corev1.ConfigMap{ObjectMeta: named("owner")})
			db := plantest.Service("db", intstr.FromInt32(5432))
			db.Spec.Selector = nil
			plan.SetController(db, owner)
			db = plantest.Create(c, db)
			own := plantest.Create(c, &corev1.Endpoints{ObjectMeta: named("db")})
			lock := plantest.Create(c, &corev1.Endpoints{ObjectMeta: named("lock")})
			if cause == "owner" {
				plantest.Remove(c, owner)
			} else {
				plantest.Remove(c, db, cause)
			}
			c.Settle(Plan)
			if c.Exists(own) || !c.Exists(lock) {
				t.Errorf("%s: its Endpoints exist: %t; those without a Service: %t", cause, c.Exists(own), c.Exists(lock))
			}
		})
	}
}
