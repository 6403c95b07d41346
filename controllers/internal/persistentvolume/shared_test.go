package persistentvolume

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
	"github.com/shepherd-project/shepherd/fsm"
)

// createDisks gives both nodes two handwritten volumes.
func createDisks(c *plantest.Cluster) (disks []*corev1.PersistentVolume) {
	plantest.Create(c, &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: "byhand"}, Provisioner: volumeutil.NoProvisioner,
		VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
	})
	for i, node := range []string{"n1", "n2", "n1", "n2"} {
		disk := plantest.Volume(fmt.Sprint("disk", i), "byhand", "1Gi")
		disk.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "/data"}}
		disk.Spec.NodeAffinity = resource.OnNode(node)
		disks = append(disks, plantest.Create(c, disk))
	}
	c.Settle(Plan)
	return disks
}

// Commands are lost, and applied late and in any order.
func TestPodsOfAClaimShareItsOneVolume(t *testing.T) {
	for seed := range uint64(40) {
		storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
			random := rand.New(rand.NewPCG(seed, 1))
			createDisks(c)
			for _, name := range []string{"a", "b"} {
				plantest.Create(c, plantest.Claim(name, "byhand", "1Gi"))
				for i := range 3 {
					plantest.Create(c, plantest.PodWithClaim(fmt.Sprint(name, i), name))
				}
			}
			var inFlight []fsm.Command
			for range 12 {
				p, err := []plan.Func{scheduling.NewPlanner(), Plan}[random.IntN(2)](c.World())
				if err != nil {
					t.Fatal(err)
				}
				inFlight = append(inFlight, plantest.Commands(p)...)
				if len(inFlight) > 0 {
					i := random.IntN(len(inFlight))
					c.Apply(&plan.Change{Pre: inFlight[i].Pre, Ops: inFlight[i].Ops})
					inFlight = slices.Delete(inFlight, i, i+1)
				}
			}
			for _, pod := range c.Pods("default") {
				node := place(c, pod)
				var disksOn []string
				for _, v := range plantest.All[*corev1.PersistentVolume](c, res.Volumes, "") {
					if v.Spec.ClaimRef != nil && v.Spec.ClaimRef.Name == pod.Name[:1] {
						disksOn = append(disksOn, resource.NodeOfVolume(v))
					}
				}
				if !slices.Equal(disksOn, []string{node}) {
					t.Errorf("seed %d: pod %s is on %q, and its claim has volumes on %q", seed, pod.Name, node, disksOn)
				}
			}
		})
	}
}

// v0.8.0 has reserved a volume for each pod of a claim. A provisioner would erase one that is Released.
func TestSecondDiskOfAClaimIsKept(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		disks := createDisks(c)
		claim := plantest.Create(c, plantest.Claim("data", "byhand", "1Gi"))
		for _, disk := range disks[:2] {
			plantest.Edit(c, disk, func(v *corev1.PersistentVolume) {
				v.Spec.ClaimRef = volumeutil.ClaimRef(claim)
				v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
				v.Annotations = map[string]string{
					volumeutil.AnnotationBoundByController: "yes", volumeutil.AnnotationProvisionedBy: "example.com/disks",
				}
			})
		}
		c.Settle(Plan)
		plantest.Remove(c, plantest.Read(c, claim))
		c.Settle(Plan)
		second := plantest.Read(c, disks[1])
		if c.Exists(claim) || second.Spec.ClaimRef == nil || second.Status.Reason != resource.ReasonSplitClaim {
			t.Fatalf("the second volume is for %v, with the status %+v", second.Spec.ClaimRef, second.Status)
		}
		plantest.Remove(c, second, "example.com/observer")
		c.Settle(Plan)
		second = plantest.Read(c, second)
		if second.Status.Phase != corev1.VolumeFailed || plan.HasFinalizer(second, resource.FinalizerVolumeInUse) {
			t.Errorf("after its deletion it is %s, and waits for %v", second.Status.Phase, second.Finalizers)
		}
	})
}

// The reserved volume has the claim's data, although a free one has its class and fewer access modes.
func TestReservationByNameWins(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		reserved := plantest.Volume("reserved", "", "9Gi")
		reserved.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "default", Name: "data"}
		reserved.Spec.AccessModes = append(reserved.Spec.AccessModes, corev1.ReadWriteMany)
		plantest.Create(c, reserved)
		plantest.Create(c, plantest.Volume("free", "fast", "1Gi"))
		claim := plantest.Create(c, plantest.Claim("data", "fast", "1Gi"))
		c.Settle(Plan)
		if got := plantest.Read(c, claim).Spec.VolumeName; got != "reserved" {
			t.Errorf("the claim has volume %q", got)
		}
	})
}
