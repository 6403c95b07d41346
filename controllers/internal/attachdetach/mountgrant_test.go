package attachdetach_test

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/attachdetach"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

type driverKind string

const (
	cutsOff         driverKind = ""
	trivialAttacher driverKind = "no ControllerPublish"
	noAttacher      driverKind = "attachRequired false"
)

func (c *csiCluster) useDriver(kind driverKind) {
	if c.driver = kind; kind == noAttacher {
		c.addDriver(storagev1.CSIDriverSpec{AttachRequired: new(false)})
	}
}

// withWriterOf is withWriter for each of some drivers.
func withWriterOf(t *testing.T, lease string, kinds []driverKind, test func(c *csiCluster, pod *corev1.Pod)) {
	for _, kind := range kinds {
		t.Run(string(kind), func(t *testing.T) {
			withCSI(t, func(c *csiCluster) {
				c.useDriver(kind)
				c.disk("data", "data")
				pod := c.user("old", "data", "w1", lease)
				c.reportUse("w1", pod)
				c.attachedTo("w1")
				c.Heartbeat("w1")
				test(c, pod)
			})
		})
	}
}

func (c *csiCluster) source(name string) *corev1.PersistentVolume {
	return plantest.Read(c.Cluster, testCSIVolume(name, "", ""))
}

func TestFencingDoesNotMoveAVolumeThatNothingCutsOff(t *testing.T) {
	for name, end := range map[string]func(*csiCluster){
		"unmounted": func(c *csiCluster) {
			plantest.Edit(c.Cluster, plantest.Node("w1"), plantest.AsReady)
			c.attachedTo("w1")
			c.reportUse("w1")
		},
		"out of service": func(c *csiCluster) { plantest.Edit(c.Cluster, plantest.Node("w1"), asOutOfService) },
	} {
		t.Run(name, func(t *testing.T) {
			withWriterOf(t, "30s", []driverKind{trivialAttacher, noAttacher}, func(c *csiCluster, pod *corev1.Pod) {
				for _, a := range c.attachments() { // only the attacher's finalizer is evidence
					plantest.Edit(c.Cluster, a, func(a *storagev1.VolumeAttachment) { a.Finalizers = []string{"example.com/hold"} })
				}
				plantest.Edit(c.Cluster, plantest.Node("w1"), asUnreachable)
				c.forceDelete(pod)
				c.user("new", "data", "w2", "30s")
				time.Sleep(time.Hour)
				c.newLeader()
				c.work()
				c.work()
				for _, a := range c.attachments() {
					if a.DeletionTimestamp != nil {
						c.T.Fatal("detached from a node that may have it mounted")
					}
					plantest.Edit(c.Cluster, a, func(a *storagev1.VolumeAttachment) { a.Finalizers = nil })
				}
				c.attachedTo("w1")
				c.WantEvents("FailedAttachVolume", 1, "cannot cut off a node, so fencing is not enough. It moves when that node has unmounted it. If that machine is off, run: sheepctl taint node w1")
				end(c)
				c.attachedTo("w2")
			})
		})
	}
}

func TestGrantFollowsItsPod(t *testing.T) {
	withWriterOf(t, "", []driverKind{noAttacher}, func(c *csiCluster, pod *corev1.Pod) {
		first := volumeutil.GrantOf(c.source("data"))
		c.disk("alias", "data")
		next := c.user("new", "alias", "w2", "")
		c.reportUse("w2", next)
		c.attachedTo("w1")
		c.WantEvents("FailedAttachVolume", 1, `Multi-Attach error for volume "alias": it is already used by a pod on node w1`)
		if got := volumeutil.GrantOf(c.source("alias")); got != first || len(c.attachments()) > 0 {
			c.T.Errorf("the alias has the grant %q, want %q; attachments %v", got, first, c.attachments())
		}
		c.forceDelete(pod)
		c.attachedTo("w1")
		c.reportUse("w1")
		c.attachedTo("w2")
		c.forceDelete(next)
		c.reportUse("w2")
		c.attachedTo("")
		c.user("back", "data", "w1", "")
		c.attachedTo("w1")
		if volumeutil.GrantOf(c.source("data")) == first {
			c.T.Error("an agent cannot tell the new grant from the old one")
		}
		for _, name := range []string{"data", "alias"} {
			plantest.Edit(c.Cluster, c.source(name), func(v *corev1.PersistentVolume) {
				v.Spec.AccessModes = append(v.Spec.AccessModes, corev1.ReadWriteMany)
			})
		}
		c.attachedTo("")
	})
}

// The pod of an earlier release has no grant, and its agent reports no volume.
func TestGrantAdoptsARunningPod(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		c.useDriver(noAttacher)
		c.disk("data", "data")
		c.work()
		c.user("older", "data", "w1", "")
		time.Sleep(time.Minute)
		running := c.user("running", "data", "w2", "")
		c.RunPod(running)
		c.attachedTo("w2")
		plantest.Remove(c.Cluster, plantest.Read(c.Cluster, running))
		c.attachedTo("w2")
		c.forceDelete(running)
		c.attachedTo("w1")
	})
}

func TestSchedulerPrefersTheNodeWithTheGrant(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		c.useDriver(noAttacher)
		c.disk("data", "data")
		c.work()
		for i := range 6 {
			c.user(fmt.Sprint("p", i), "data", "", "")
		}
		c.work()
		node := volumeutil.GrantOf(c.source("data")).Node()
		for _, pod := range c.Pods("") {
			if pod.Spec.NodeName != node || node == "" {
				c.T.Fatalf("%s is on %q, and the volume on %q", pod.Name, pod.Spec.NodeName, node)
			}
		}
		plantest.Edit(c.Cluster, plantest.Node(node), func(n *corev1.Node) { n.Spec.Unschedulable = true })
		last := c.user("last", "data", "", "")
		c.attachedTo(node)
		if plantest.Read(c.Cluster, last).Spec.NodeName == "" {
			c.T.Error("a preference keeps the pod from being scheduled")
		}
	})
}

func TestVolumeIsNotDeletedBeforeItIsUnstaged(t *testing.T) {
	for name, end := range map[string]func(*csiCluster){
		"unstaged":       func(c *csiCluster) { c.reportUse("w1") },
		"out of service": func(c *csiCluster) { plantest.Edit(c.Cluster, plantest.Node("w1"), asOutOfService) },
	} {
		for _, mode := range []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce, corev1.ReadWriteMany} {
			for _, deleted := range []bool{false, true} {
				t.Run(fmt.Sprint(name, " ", mode, " ", deleted), func(t *testing.T) {
					withWriterOf(t, "", []driverKind{cutsOff, trivialAttacher, noAttacher}, func(c *csiCluster, pod *corev1.Pod) {
						v := plantest.Edit(c.Cluster, c.source("data"), func(v *corev1.PersistentVolume) {
							v.Spec.PersistentVolumeReclaimPolicy, v.Spec.AccessModes = corev1.PersistentVolumeReclaimDelete, []corev1.PersistentVolumeAccessMode{mode}
							v.Finalizers = append(v.Finalizers, "external-provisioner.volume.kubernetes.io/finalizer")
						})
						if deleted {
							plantest.Remove(c.Cluster, v)
						}
						wantPhase := func(want corev1.PersistentVolumePhase) {
							c.T.Helper()
							for range 3 {
								c.work()
								c.attacher()
							}
							if got := c.source("data").Status.Phase; got != want {
								c.T.Fatalf("phase %s, want %s", got, want)
							}
						}
						c.forceDelete(pod)
						c.forceDelete(plantest.Claim("data", "", "1Gi"))
						wantPhase(corev1.VolumeBound)
						c.WantEvents("WaitingForUnmount", 1, "when node w1 has given it up")
						plantest.Edit(c.Cluster, plantest.Node("w1"), asUnreachable)
						wantPhase(corev1.VolumeBound)
						end(c)
						wantPhase(corev1.VolumeReleased)
					})
				})
			}
		}
	}
}

func TestDeletingANodeDoesNotMoveAVolumeThatNothingCutsOff(t *testing.T) {
	for _, story := range []string{"rejoins", "released", "tainted", "taint removed"} {
		t.Run(story, func(t *testing.T) {
			withWriterOf(t, "", []driverKind{trivialAttacher, noAttacher}, func(c *csiCluster, pod *corev1.Pod) {
				if story == "tainted" || story == "taint removed" { // while it is still Ready
					plantest.Edit(c.Cluster, plantest.Node("w1"), asOutOfService)
					c.attachedTo("w1")
				}
				if story == "taint removed" {
					plantest.Edit(c.Cluster, plantest.Node("w1"), func(n *corev1.Node) { n.Spec.Taints = nil })
					c.attachedTo("w1")
				}
				c.forceDelete(plantest.Node("w1"))
				c.forceDelete(pod)
				time.Sleep(time.Hour)
				c.newLeader()
				c.user("new", "data", "w2", "")
				if story == "tainted" {
					c.attachedTo("w2")
					if node := c.source("data").Annotations[attachdetach.AnnotationOutOfService]; node != "" {
						c.T.Errorf("the taint of %s is still recorded", node)
					}
					return
				}
				c.attachedTo("w1")
				command := "sheepctl annotate pv data shepherd.io/mount-grant-"
				if c.driver == trivialAttacher {
					command = "sheepctl delete volumeattachment " + c.attachments()[0].Name
				}
				c.WantEvents("FailedAttachVolume", 1, "If that machine is off, run: "+command)
				switch {
				case story == "rejoins":
					c.addNode("w1")
					c.reportUse("w1", pod) // an agent registers with this report
					c.attachedTo("w1")
					c.reportUse("w1")
				case c.driver == trivialAttacher:
					plantest.Remove(c.Cluster, c.attachments()[0])
				default:
					plantest.Edit(c.Cluster, c.source("data"), func(v *corev1.PersistentVolume) { delete(v.Annotations, wire.AnnotationMountGrant) })
				}
				c.attachedTo("w2")
			})
		})
	}
}
