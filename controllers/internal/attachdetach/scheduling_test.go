package attachdetach_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// scheduled checks a pod's node, or why it has none.
func (c *csiCluster) scheduled(pod *corev1.Pod, want string) {
	c.T.Helper()
	c.work()
	pod = plantest.Read(c.Cluster, pod)
	if got := cmp.Or(pod.Spec.NodeName, podutil.Condition(pod, corev1.PodScheduled).Message); got != want && (!strings.Contains(want, " ") || !strings.Contains(got, want)) {
		c.T.Fatalf("pod %s: %q, want %q", pod.Name, got, want)
	}
}

func (c *csiCluster) limit(node string, volumes int32) {
	plantest.Edit(c.Cluster, testCSINode(node), func(n *storagev1.CSINode) {
		n.Spec.Drivers[0].Allocatable = &storagev1.VolumeNodeResources{Count: &volumes}
	})
}

// lateClaim is provisioned for its first consumer.
func (c *csiCluster) lateClaim(name string) *corev1.PersistentVolumeClaim {
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "late"}, Provisioner: testDriver, VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer)}
	if !c.Exists(class) {
		plantest.Create(c.Cluster, class)
	}
	return plantest.Create(c.Cluster, plantest.Claim(name, "late", "1Gi"))
}

// provisioned is the volume that an external-provisioner would create.
func provisioned(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	v := testCSIVolume("pvc-"+claim.Name, *claim.Spec.StorageClassName, claim.Name)
	v.Annotations, v.Finalizers = map[string]string{volumeutil.AnnotationProvisionedBy: testDriver}, []string{"external-provisioner.volume.kubernetes.io/finalizer"}
	v.Spec.ClaimRef, v.Spec.PersistentVolumeReclaimPolicy = volumeutil.ClaimRef(claim), corev1.PersistentVolumeReclaimDelete
	return v
}

// reject removes the claim's selected node, as a provisioner does, and returns it.
func (c *csiCluster) reject(claim *corev1.PersistentVolumeClaim) (node string) {
	c.work()
	plantest.Edit(c.Cluster, claim, func(claim *corev1.PersistentVolumeClaim) {
		node = claim.Annotations[volumeutil.AnnotationSelectedNode]
		delete(claim.Annotations, volumeutil.AnnotationSelectedNode)
	})
	return node
}

func TestCSIProvisioningTriesOtherNodes(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		claim, pod := c.lateClaim("data"), c.user("db", "data", "", "")
		c.scheduled(pod, "waiting for CSI driver")
		if tried := c.reject(claim) + c.reject(claim); tried != "w1w2" && tried != "w2w1" {
			c.T.Errorf("tried %s", tried)
		}
		c.scheduled(pod, "2 node(s) were rejected by the provisioner")
		time.Sleep(volumeutil.ProvisioningRetry)
		c.scheduled(pod, "waiting for CSI driver")
		c.forceDelete(plantest.Node(plantest.Read(c.Cluster, claim).Annotations[volumeutil.AnnotationSelectedNode]))
		c.scheduled(pod, "waiting for CSI driver")
		if claim = plantest.Read(c.Cluster, claim); claim.Annotations[volumeutil.AnnotationProvisioner] != testDriver {
			c.T.Errorf("annotations %v", claim.Annotations)
		}
		plantest.Create(c.Cluster, provisioned(claim))
		c.scheduled(pod, claim.Annotations[volumeutil.AnnotationSelectedNode])
		c.attachedTo(claim.Annotations[volumeutil.AnnotationSelectedNode])
	})
}

func TestCSIProvisioningForAPinnedPod(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		claim := c.lateClaim("data")
		c.user("db", "data", "w2", "")
		first, early := c.reject(claim), c.reject(claim)
		time.Sleep(volumeutil.ProvisioningRetry)
		if later := c.reject(claim); first != "w2" || early != "" || later != "w2" {
			c.T.Errorf("selected %q, at once again %q, later %q", first, early, later)
		}
	})
}

func TestCSIProvisioningReservesTheNode(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		c.forceDelete(plantest.Node("w2"))
		plantest.Edit(c.Cluster, plantest.Node("w1"), func(n *corev1.Node) {
			n.Status.Allocatable[corev1.ResourcePods] = *new(plantest.Storage("1")).Storage()
		})
		c.lateClaim("data")
		c.scheduled(c.user("db", "data", "", ""), "waiting for CSI driver")
		c.scheduled(plantest.Create(c.Cluster, plantest.Pod("a", nil)), "Too many pods")
	})
}

func TestCSIPodsWaitForTheirDriver(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		c.forceDelete(testCSINode("w1"))
		c.forceDelete(testCSINode("w2"))
		c.disk("data", "data")
		inline := plantest.PodWithClaim("inline", "")
		inline.Spec.Volumes[0].VolumeSource = corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{Driver: testDriver}}
		pods := []*corev1.Pod{c.user("db", "data", "", ""), plantest.Create(c.Cluster, inline)}
		for _, pod := range pods {
			c.scheduled(pod, "2 node(s) didn't have CSI driver disk.example.com installed")
		}
		plantest.Create(c.Cluster, testCSINode("w2"))
		for _, pod := range pods {
			c.scheduled(pod, "w2")
		}
	})
}

func TestCSIAttachLimits(t *testing.T) {
	const full = "node(s) exceed max volume count"
	withCSI(t, func(c *csiCluster) {
		c.limit("w1", 2)
		c.limit("w2", 0)
		for i := range 2 * scheduling.MaxFullNodes {
			c.addNode(fmt.Sprint("full", i))
			c.limit(fmt.Sprint("full", i), 0)
		}
		c.disk("data", "data")
		c.disk("other", "other")
		c.lateClaim("new")
		c.work()
		first, unbound, over, sharing := c.user("a", "data", "", ""), c.user("b", "new", "", ""), c.user("c", "other", "", ""), c.user("d", "data", "", "")
		c.scheduled(first, "w1")
		c.scheduled(unbound, "for node w1")
		c.scheduled(over, full)
		c.scheduled(sharing, "w1")
		c.attachedTo("w1")
		c.forceDelete(first)
		c.forceDelete(sharing)
		c.scheduled(over, full) // until the attacher has detached it
		c.attacher()
		c.scheduled(over, "w1")
	})
}

func TestCSIStorageCapacity(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		c.addDriver(storagev1.CSIDriverSpec{StorageCapacity: new(true)})
		publish := func(name, class string, where *metav1.LabelSelector, largest string) plan.Object {
			return plantest.Create(c.Cluster, &storagev1.CSIStorageCapacity{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
				StorageClassName: class, NodeTopology: where, Capacity: new(plantest.Storage("1Ti")).Storage(), MaximumVolumeSize: new(plantest.Storage(largest)).Storage()})
		}
		publish("fragmented", "late", &metav1.LabelSelector{}, "1Mi")
		publish("nowhere", "late", nil, "1Ti")
		publish("other-class", "other", &metav1.LabelSelector{}, "1Ti")
		claim, pod := c.lateClaim("data"), c.user("db", "data", "", "")
		c.scheduled(pod, "2 node(s) did not have enough free storage")
		enough := publish("enough", "late", plantest.Selector(corev1.LabelHostname, "w2"), "1Gi")
		c.scheduled(pod, "for node w2")
		c.forceDelete(enough) // the new volume has used it up
		c.scheduled(pod, "for node w2")
		plantest.Create(c.Cluster, provisioned(claim))
		c.scheduled(pod, "w2")
	})
}

func TestCSICostsTheSameForAnyNumberOfVolumes(t *testing.T) {
	var costs []int
	for _, nodes := range []int{2, 22} {
		withCSI(t, func(c *csiCluster) {
			attach := slices.DeleteFunc(slices.Clone(c.loops), func(r *runner.Runner) bool { return r.Name != "attach" })
			c.PodOn("plain", "w1")
			if reads := c.CountReads(func() { c.Drain(attach) }); reads > 0 {
				c.T.Errorf("%d reads in a cluster without CSI volumes", reads)
			}
			for n := 1; n <= nodes; n++ {
				node := fmt.Sprint("w", n)
				if n > 2 {
					c.addNode(node)
				}
				c.limit(node, 20)
				for i := range 15 {
					name := fmt.Sprint(node, "-", i)
					c.disk(name, name)
					c.user(name, name, node, "")
					c.user("waiting-"+name, "missing-"+name, "", "")
				}
			}
			pod := c.user("db", "data", "", "")
			c.work()
			c.disk("data", "data")
			costs = append(costs, c.CountReads(func() { c.Drain(c.loops) })-nodes) // one CSINode each
			if plantest.Read(c.Cluster, pod).Spec.NodeName == "" || len(c.attachments()) != 15*nodes+1 {
				c.T.Errorf("%d attachments", len(c.attachments()))
			}
		})
	}
	t.Log(costs)
	if costs[1] > costs[0]+10 {
		t.Errorf("a new volume and its pod cost %d reads beside 30 volumes, and %d beside 330", costs[0], costs[1])
	}
}

func TestCSIProvisioningReadsNoOtherWaitingPod(t *testing.T) {
	withCSI(t, func(c *csiCluster) {
		const waiting = 200
		for i := range waiting {
			c.user(fmt.Sprint("p", i), c.lateClaim(fmt.Sprint("c", i)).Name, "", "")
		}
		c.work()
		claim := plantest.Read(c.Cluster, plantest.Claim("c7", "late", "1Gi"))
		plantest.Create(c.Cluster, provisioned(claim))
		c.reportUse("w1", plantest.Pod("other", nil))
		if reads := c.CountReads(func() { c.Drain(c.loops) }); reads > waiting/2 || len(c.attachments()) != 1 {
			c.T.Errorf("%d reads, %d attachments", reads, len(c.attachments()))
		}
	})
}
