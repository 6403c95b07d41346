package statefulset

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func TestClaimsFollowThePresentSpec(t *testing.T) {
	type edit = func(*appsv1.StatefulSet)
	policy := func(deleted, scaled appsv1.PersistentVolumeClaimRetentionPolicyType) edit {
		return func(s *appsv1.StatefulSet) {
			s.Spec.PersistentVolumeClaimRetentionPolicy = &appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{WhenDeleted: deleted, WhenScaled: scaled}
		}
	}
	for name, test := range map[string]struct{ before, after edit }{
		"whenDeleted becomes Retain": {policy("Delete", "Retain"), policy("Retain", "Retain")},
		"whenScaled becomes Retain":  {policy("Retain", "Delete"), policy("Retain", "Retain")},
		"the scale-down is undone":   {policy("Retain", "Delete"), plantest.WithSetReplicas(2)},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				set := plantest.StatefulSet("db", 2)
				set.Spec.Template.Spec.NodeName = c.ReadyNodes("w1")[0].Name
				set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: "data"}}}
				test.before(set)
				plantest.Create(c, set)
				for range 3 {
					c.Settle(Plan)
					c.RunAll(plantest.AnyPod)
				}
				plantest.Edit(c, set, plantest.WithSetReplicas(1))
				c.Settle(Plan)
				c.SetReady("db-0", corev1.ConditionFalse)
				plantest.Edit(c, set, test.after)
				c.Settle(Plan)
				c.StopTerminating()
				plantest.Remove(c, set)
				c.Settle(garbage.Plan)
				for _, name := range []string{"data-db-0", "data-db-1"} {
					if plantest.Read(c, plantest.Claim(name, "", "1Gi")).DeletionTimestamp != nil {
						t.Errorf("the claim %s was deleted", name)
					}
				}
			})
		})
	}
}
