package statefulset

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

func setWithClaim() *appsv1.StatefulSet {
	set := plantest.StatefulSet("db", 1)
	set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: "data"}}}
	return set
}

func TestPendingPodGetsItsDeletedClaimAgain(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, setWithClaim())
		c.Settle(Plan)
		claim := plantest.Read(c, plantest.Claim("data-db-0", "", "1Gi"))
		c.MustApply((&plan.Change{}).Remove(claim))
		c.Settle(Plan)
		if !c.Exists(claim) {
			t.Error("the pod waits for a claim that nothing creates")
		}
	})
}

func TestSetOwnsTheClaimsOfPendingPods(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		set := plantest.Create(c, setWithClaim())
		c.Settle(Plan)
		plantest.Edit(c, set, func(s *appsv1.StatefulSet) { s.Spec.PersistentVolumeClaimRetentionPolicy.WhenDeleted = "Delete" })
		c.Settle(Plan)
		if owners := plantest.Read(c, plantest.Claim("data-db-0", "", "1Gi")).OwnerReferences; len(owners) != 1 {
			t.Errorf("the claim has the owners %v, want the set", owners)
		}
	})
}

func TestPartitionProtectsPodsOfSupersededRollouts(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("w1")
		set := plantest.Create(c, plantest.StatefulSet("db", 1))
		c.Work(Plan, scheduling.NewPlanner)
		plantest.Edit(c, set, plantest.WithSetImage("bad"))
		c.Work(Plan, scheduling.NewPlanner)
		plantest.Edit(c, set, func(s *appsv1.StatefulSet) {
			plantest.WithSetImage("v3")(s)
			s.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateStatefulSetStrategy{Partition: ptr.To[int32](1)}
		})
		c.Work(Plan, scheduling.NewPlanner)
		wantNames(c, "below the partition", "db-0:bad")
	})
}

func TestStoppingPodIsAvailableWhileItIsReady(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.ReadyNodes("w1")
		set := plantest.Create(c, plantest.StatefulSet("db", 1))
		c.Work(Plan, scheduling.NewPlanner)
		plantest.Remove(c, c.Pods("default")[0])
		c.Settle(Plan)
		if status := plantest.Read(c, set).Status; status.ReadyReplicas != 1 || status.AvailableReplicas != 1 {
			t.Errorf("status %+v", status)
		}
	})
}

func TestScaleDownAppliesThePolicyToAnUnreadyPod(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		set := plantest.Create(c, setWithClaim())
		c.Settle(Plan)
		plantest.Edit(c, set, func(s *appsv1.StatefulSet) {
			plantest.WithSetReplicas(0)(s)
			s.Spec.PersistentVolumeClaimRetentionPolicy.WhenDeleted = "Delete"
		})
		c.Settle(Plan)
		if owners := plantest.Read(c, plantest.Claim("data-db-0", "", "1Gi")).OwnerReferences; len(owners) != 1 {
			t.Errorf("the claim has the owners %v, want the set", owners)
		}
	})
}

func TestPolicyLeavesTheClaimOfAnotherController(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		set := plantest.Create(c, setWithClaim())
		plantest.Edit(c, set, func(s *appsv1.StatefulSet) {
			s.Spec.PersistentVolumeClaimRetentionPolicy.WhenDeleted = "Delete"
		})
		c.Settle(Plan)
		claim := plantest.Read(c, plantest.Claim("data-db-0", "", "1Gi"))
		if !metav1.IsControlledBy(claim, set) {
			t.Errorf("the claim has the owners %v, want the set as its controller", claim.OwnerReferences)
		}
		operator := plantest.Create(c, plantest.Deployment("operator", 1))
		plantest.Edit(c, claim, func(claim *corev1.PersistentVolumeClaim) {
			claim.OwnerReferences = []metav1.OwnerReference{plan.OwnerReference(set)} // as v0.8.0 wrote it
			plan.SetController(claim, operator)
		})
		c.Settle(Plan)
		if owners := plantest.Read(c, claim).OwnerReferences; len(owners) != 1 || owners[0].UID != operator.UID {
			t.Errorf("the claim has the owners %v, want only the operator", owners)
		}
	})
}
