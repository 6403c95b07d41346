package persistentvolume

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// useAndDelete gives a claim a volume that its node reports in a state, and then deletes the claim.
func useAndDelete(c *plantest.Cluster, claim *corev1.PersistentVolumeClaim, state handover.VolumeState) *corev1.PersistentVolume {
	c.T.Helper()
	claim = plantest.Create(c, claim)
	pod := plantest.Create(c, plantest.PodWithClaim("user", claim.Name))
	place(c, pod)
	v := plantest.Volume(plantest.Read(c, claim).Spec.VolumeName, "", "1Gi")
	plantest.Edit(c, v, func(v *corev1.PersistentVolume) { v.Annotations[handover.AnnotationVolumeState] = string(state) })
	c.MustApply((&plan.Change{}).Remove(plantest.Read(c, pod)))
	plantest.Remove(c, claim)
	c.Settle(Plan)
	return plantest.Read(c, v)
}

func withDeletedVolume(t *testing.T, test func(*testing.T, *plantest.Cluster, *corev1.PersistentVolume)) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		v := useAndDelete(c, plantest.Claim("data", volumeutil.LocalClass, "1Gi"), handover.VolumeCreated)
		if !deletedvolume.Is(v) || !strings.Contains(v.Status.Message, deletedvolume.ReserveCommand(v.Name)) {
			t.Fatalf("the volume is not kept with its advice: %+v", v)
		}
		test(t, c, v)
	})
}

func isErasedAfter(c *plantest.Cluster, v *corev1.PersistentVolume, d time.Duration) bool {
	time.Sleep(d)
	c.Settle(Plan)
	return plantest.Read(c, v).DeletionTimestamp != nil
}

func setPolicy(c *plantest.Cluster, v *corev1.PersistentVolume, policy corev1.PersistentVolumeReclaimPolicy) {
	plantest.Edit(c, v, func(v *corev1.PersistentVolume) { v.Spec.PersistentVolumeReclaimPolicy = policy })
}

func TestDeletedVolumeIsKeptForSevenDaysWhateverTheClockDoes(t *testing.T) {
	plantest.ForEachStep(t, func(t *testing.T, by time.Duration) {
		withDeletedVolume(t, func(t *testing.T, c *plantest.Cluster, v *corev1.PersistentVolume) {
			time.Sleep(time.Minute)
			c.StepTime(by)
			if isErasedAfter(c, v, 7*24*time.Hour-2*time.Minute) {
				t.Fatal("it was erased early")
			}
			if !isErasedAfter(c, v, 2*time.Hour+2*time.Minute) { // a step back makes two hours of dates ambiguous
				t.Fatal("it was not erased")
			}
			c.WantEvents(deletedvolume.ReasonErased, 1, "default/data")
		})
	})
}

func TestOnlyAReservationGivesADeletedVolumeBack(t *testing.T) {
	withDeletedVolume(t, func(t *testing.T, c *plantest.Cluster, v *corev1.PersistentVolume) {
		if next := useAndDelete(c, plantest.Claim("data", volumeutil.LocalClass, "1Gi"), handover.VolumeCreated); next.Name == v.Name {
			t.Fatal("a new claim has got it unasked")
		}
		c.WantEvents("EarlierDataKept", 1, deletedvolume.ReserveCommand(v.Name))
		plantest.Edit(c, v, func(v *corev1.PersistentVolume) { v.Spec.ClaimRef.UID = "" })
		if isErasedAfter(c, v, 2*deletedvolume.Retention) {
			t.Fatal("a reserved volume was erased")
		}
		again := useAndDelete(c, plantest.Claim("data", volumeutil.LocalClass, "1Gi"), handover.VolumeCreated)
		if again.Name != v.Name || isErasedAfter(c, v, deletedvolume.Retention-time.Minute) {
			t.Errorf("the claim has had %s, want %s, which is then kept again", again.Name, v.Name)
		}
	})
}

func TestReclaimPolicyOfADeletedVolume(t *testing.T) {
	withDeletedVolume(t, func(t *testing.T, c *plantest.Cluster, v *corev1.PersistentVolume) {
		setPolicy(c, v, corev1.PersistentVolumeReclaimRetain)
		c.Settle(Plan)
		if isErasedAfter(c, v, 2*deletedvolume.Retention) || plantest.Read(c, v).Status.Message != "" {
			t.Fatalf("a retained volume is erased, or says so: %+v", plantest.Read(c, v))
		}
	})
	withDeletedVolume(t, func(t *testing.T, c *plantest.Cluster, v *corev1.PersistentVolume) {
		setPolicy(c, v, corev1.PersistentVolumeReclaimRetain)
		c.Settle(Plan)
		setPolicy(c, v, corev1.PersistentVolumeReclaimDelete)
		if !isErasedAfter(c, v, 0) {
			t.Error("the policy Delete does not erase a retained volume at once")
		}
	})
}

// The backup may be older than 7 days, and a claim may have used the volume until the cluster was lost.
func TestRetentionBeginsAgainInAnotherEpoch(t *testing.T) {
	withDeletedVolume(t, func(t *testing.T, c *plantest.Cluster, v *corev1.PersistentVolume) {
		time.Sleep(2 * deletedvolume.Retention)
		plantest.Edit(c, v, func(v *corev1.PersistentVolume) { v.Annotations[annotationEpoch] = "5" })
		if isErasedAfter(c, v, 0) || isErasedAfter(c, v, deletedvolume.Retention-time.Minute) || !isErasedAfter(c, v, time.Hour) {
			t.Error("it was not kept for another 7 days")
		}
	})
}

func TestWhichVolumesGoAtOnce(t *testing.T) {
	for name, test := range map[string]struct {
		claim, owner string
		state        handover.VolumeState
		isKept       bool
	}{
		"never created":             {"data", "", handover.VolumeNew, false},
		"ephemeral":                 {"job-scratch", "job", handover.VolumeCreated, false},
		"of a set that has shrunk":  {"data-db-2", "db-2", handover.VolumeCreated, true},
		"on a disk without a mount": {"data", "", handover.VolumeMissing, true},
		"without a state":           {"data", "", "", true},
	} {
		storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
			claim := plantest.Claim(test.claim, volumeutil.LocalClass, "1Gi")
			if test.owner != "" {
				claim.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: test.owner, UID: "pod", Controller: new(true)}}
			}
			v := useAndDelete(c, claim, test.state)
			if deletedvolume.Is(v) != test.isKept || (v.DeletionTimestamp == nil) != test.isKept {
				t.Errorf("%s: the volume is %+v, deleted at %v", name, v.Status, v.DeletionTimestamp)
			}
		})
	}
}

func TestLeaderLeavesAFullDiskToItsAgent(t *testing.T) {
	withDeletedVolume(t, func(t *testing.T, c *plantest.Cluster, v *corev1.PersistentVolume) {
		plantest.Edit(c, plantest.Node(resource.NodeOfVolume(v)), func(n *corev1.Node) {
			n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeDiskPressure, Status: corev1.ConditionTrue}}
		})
		if isErasedAfter(c, v, time.Hour) {
			t.Fatal("the leader has erased it, although its agent knows the disks")
		}
	})
}
