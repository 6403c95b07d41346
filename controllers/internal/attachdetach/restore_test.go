package attachdetach_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func TestUnconfirmedRestoreForcesNoDetach(t *testing.T) {
	withWriter(t, "", func(c *csiCluster, pod *corev1.Pod) {
		confirm := c.MarkRestored()
		plantest.Edit(c.Cluster, plantest.Node("w1"), asUnreachable)
		plantest.Edit(c.Cluster, plantest.Node("w1"), asOutOfService)
		c.forceDelete(pod)
		c.attachedTo("w1")
		confirm()
		time.Sleep(c.Config.ReplicationPeriod) // in a bubble
		c.attachedTo("")
	})
}

func TestUnconfirmedRestoreAttachesNothingToNewNodes(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		c.disk("data", "data")
		confirm := c.MarkRestored()
		c.addNode("spare")
		c.user("copy", "data", "spare", "")
		c.attachedTo("")
		c.WantEvents("FailedAttachVolume", 1, "confirm-restore")
		confirm()
		time.Sleep(c.Config.ReplicationPeriod) // in a bubble
		c.attachedTo("spare")
	})
}

func TestUnconfirmedRestoreDeletesNoVolume(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		c.disk("data", "data")
		plantest.Edit(c.Cluster, c.source("data"), func(v *corev1.PersistentVolume) {
			v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
		})
		wantPhase := func(want corev1.PersistentVolumePhase) {
			c.T.Helper()
			c.work()
			if got := c.source("data").Status.Phase; got != want {
				c.T.Fatalf("phase %s, want %s", got, want)
			}
		}
		wantPhase(corev1.VolumeBound)
		confirm := c.MarkRestored()
		c.forceDelete(plantest.Claim("data", "", "1Gi"))
		wantPhase(corev1.VolumeBound)
		c.WantEvents("RestoreNotConfirmed", 1, "confirm-restore")
		confirm()
		time.Sleep(c.Config.ReplicationPeriod) // in a bubble
		wantPhase(corev1.VolumeReleased)
	})
}
