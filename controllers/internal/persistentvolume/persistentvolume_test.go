package persistentvolume

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
	"github.com/shepherd-project/shepherd/controllers/internal/statefulset"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// storageCluster has the namespace and the nodes that claims are used on.
func storageCluster(t *testing.T, test func(t *testing.T, c *plantest.Cluster)) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		for _, name := range []string{"n1", "n2"} {
			plantest.Edit(c, plantest.Create(c, plantest.Node(name)), func(n *corev1.Node) {
				plantest.AsReady(n)
				n.Status.NodeInfo.ContainerRuntimeVersion = "shepherd://1"
			})
		}
		c.Settle(Plan)
		test(t, c)
	})
}

// place lets the scheduler and the binder work, and returns the pod's node, or why it has none.
func place(c *plantest.Cluster, pod *corev1.Pod) string {
	c.T.Helper()
	c.SettleNew(scheduling.NewPlanner)
	c.Settle(Plan)
	pod = plantest.Read(c, pod)
	if pod.Spec.NodeName != "" {
		return pod.Spec.NodeName
	}
	if waits := podutil.Condition(pod, corev1.PodScheduled); waits != nil {
		return waits.Message
	}
	return ""
}

func TestClaimsFindVolumes(t *testing.T) {
	for name, tt := range map[string]struct {
		claim   func(*corev1.PersistentVolumeClaim)
		volumes []*corev1.PersistentVolume
		change  func(*corev1.PersistentVolume)
		want    string
	}{
		"the smallest that is large enough": {volumes: []*corev1.PersistentVolume{plantest.Volume("a", "", "9Gi"), plantest.Volume("b", "", "2Gi"), plantest.Volume("c", "", "1Mi")}, want: "b"},
		"none is large enough":              {volumes: []*corev1.PersistentVolume{plantest.Volume("a", "", "1Mi")}},
		"of another class":                  {volumes: []*corev1.PersistentVolume{plantest.Volume("a", "fast", "9Gi")}},
		"by its name":                       {claim: func(c *corev1.PersistentVolumeClaim) { c.Spec.VolumeName = "a" }, volumes: []*corev1.PersistentVolume{plantest.Volume("a", "", "9Gi"), plantest.Volume("b", "", "2Gi")}, want: "a"},
		"by its name, but too small":        {claim: func(c *corev1.PersistentVolumeClaim) { c.Spec.VolumeName = "a" }, volumes: []*corev1.PersistentVolume{plantest.Volume("a", "", "1Mi"), plantest.Volume("b", "", "2Gi")}},
		"another access mode": {claim: func(c *corev1.PersistentVolumeClaim) {
			c.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany}
		}, volumes: []*corev1.PersistentVolume{plantest.Volume("a", "", "9Gi")}},
		"by labels that no volume has": {claim: func(c *corev1.PersistentVolumeClaim) {
			c.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"disk": "ssd"}}
		}, volumes: []*corev1.PersistentVolume{plantest.Volume("a", "", "9Gi")}},
		"reserved for it": {volumes: []*corev1.PersistentVolume{plantest.Volume("a", "", "2Gi"), plantest.Volume("b", "", "9Gi")}, want: "b", change: func(v *corev1.PersistentVolume) {
			if v.Name == "b" {
				v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "default", Name: "data"}
			}
		}},
		"reserved for another": {volumes: []*corev1.PersistentVolume{plantest.Volume("a", "", "2Gi")}, change: func(v *corev1.PersistentVolume) {
			v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "default", Name: "other"}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
				for _, v := range tt.volumes {
					if tt.change != nil {
						tt.change(v)
					}
					plantest.Create(c, v)
				}
				claim := plantest.Claim("data", "", "1Gi")
				if tt.claim != nil {
					tt.claim(claim)
				}
				claim = plantest.Create(c, claim)
				c.Settle(Plan)
				claim = plantest.Read(c, claim)
				if tt.want == "" {
					if claim.Status.Phase != corev1.ClaimPending {
						t.Errorf("the claim is %s to %s", claim.Status.Phase, claim.Spec.VolumeName)
					}
					return
				}
				v := plantest.Read(c, plantest.Volume(tt.want, "", "1Gi"))
				if claim.Status.Phase != corev1.ClaimBound || claim.Spec.VolumeName != tt.want || v.Status.Phase != corev1.VolumeBound || v.Spec.ClaimRef.UID != claim.UID {
					t.Errorf("the claim is %s to %q, the volume %s", claim.Status.Phase, claim.Spec.VolumeName, v.Status.Phase)
				}
			})
		})
	}
}

// The first pod chooses the node, and all later ones go there.
func TestLocalVolumeStaysOnItsNode(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		claim := plantest.Claim("data", "", "1Gi")
		claim.Spec.StorageClassName = nil
		claim = plantest.Create(c, claim)
		c.Settle(Plan)
		if claim = plantest.Read(c, claim); claim.Status.Phase != corev1.ClaimPending || *claim.Spec.StorageClassName != volumeutil.LocalClass {
			t.Fatalf("without a pod the claim is %s, of class %s", claim.Status.Phase, *claim.Spec.StorageClassName)
		}
		node := place(c, plantest.Create(c, plantest.PodWithClaim("first", "data")))
		claim = plantest.Read(c, claim)
		if claim.Status.Phase != corev1.ClaimBound {
			t.Fatalf("the claim is %s, the pod on %q", claim.Status.Phase, node)
		}
		v := plantest.Read(c, &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: claim.Spec.VolumeName}})
		if resource.NodeOfVolume(v) != node || !resource.IsLocalData(v) {
			t.Errorf("the volume is on %q, the pod on %q", resource.NodeOfVolume(v), node)
		}
		for i := range 4 {
			if got := place(c, plantest.Create(c, plantest.PodWithClaim(fmt.Sprint("later-", i), "data"))); got != node {
				t.Errorf("a later pod: %q, want %q", got, node)
			}
		}
		plantest.Edit(c, plantest.Node(node), func(n *corev1.Node) { n.Spec.Unschedulable = true })
		if got := place(c, plantest.Create(c, plantest.PodWithClaim("homeless", "data"))); !strings.Contains(got, "1 node(s) had volume node affinity conflict") {
			t.Errorf("with its node closed: %q", got)
		}
	})
}

// Two pods that come at the same time agree on the node of their common claim.
func TestPodsOfOneNewClaimMeet(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.Claim("data", volumeutil.LocalClass, "1Gi"))
		a, b := plantest.Create(c, plantest.PodWithClaim("a", "data")), plantest.Create(c, plantest.PodWithClaim("b", "data"))
		if one, other := place(c, a), place(c, b); one != other {
			t.Errorf("nodes %q and %q", one, other)
		}
	})
}

// The claims of a set have the default class from the start, so its pods are placed at once,
// and no event says that they have to wait.
func TestSetsGetVolumesOfTheDefaultClass(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		set, claim := plantest.StatefulSet("db", 1), plantest.Claim("data", "", "1Gi")
		claim.Spec.StorageClassName = nil
		set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*claim}
		plantest.Create(c, set)
		c.Settle(statefulset.Plan)
		c.SettleNew(scheduling.NewPlanner)
		if pod := c.Pods("default")[0]; pod.Spec.NodeName == "" {
			t.Errorf("%+v", pod.Status.Conditions)
		}
	})
}

func TestPodsWaitForTheirClaims(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "byhand"}, Provisioner: volumeutil.NoProvisioner,
			VolumeBindingMode: ptr.To(storagev1.VolumeBindingWaitForFirstConsumer)})
		plantest.Create(c, plantest.Claim("none", "", "1Gi"))
		plantest.Create(c, plantest.Claim("byhand", "byhand", "1Gi"))
		single := plantest.Claim("single", volumeutil.LocalClass, "1Gi")
		single.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOncePod}
		plantest.Create(c, single)
		place(c, plantest.Create(c, plantest.PodWithClaim("user", "single")))
		for claim, want := range map[string]string{
			"missing": `persistentvolumeclaim "missing" not found`,
			"none":    "pod has unbound immediate PersistentVolumeClaims",
			"byhand":  "node(s) didn't find available persistent volumes to bind",
			"single":  "ReadWriteOncePod access mode already in-use by another pod",
		} {
			if got := place(c, plantest.Create(c, plantest.PodWithClaim("of-"+claim, claim))); !strings.Contains(got, want) {
				t.Errorf("%s: %q, want %q", claim, got, want)
			}
		}
		disk := plantest.Volume("disk", "byhand", "1Gi")
		disk.Spec.NodeAffinity = resource.OnNode("n2")
		plantest.Create(c, disk)
		c.Settle(Plan)
		if got := place(c, plantest.PodWithClaim("of-byhand", "byhand")); got != "n2" {
			t.Errorf("with a volume on n2: %q", got)
		}
		if got := plantest.Read(c, plantest.Claim("byhand", "", "1Gi")); got.Spec.VolumeName != "disk" {
			t.Errorf("the claim has %q", got.Spec.VolumeName)
		}
	})
}

// Nodes that others run declare none of the features of the cluster's own agents.
func TestClaimsOnNodesThatOthersRun(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Edit(c, plantest.Node("n1"), func(n *corev1.Node) { n.Status.NodeInfo.ContainerRuntimeVersion = "containerd://2.1" })
		plantest.Edit(c, plantest.Node("n2"), plantest.WithOutdatedAgent)
		plantest.Create(c, plantest.Volume("share", "", "1Gi"))
		plantest.Create(c, plantest.Claim("share", "", "1Gi"))
		plantest.Create(c, plantest.Claim("disk", volumeutil.LocalClass, "1Gi"))
		c.Settle(Plan)
		if got := place(c, plantest.Create(c, plantest.PodWithClaim("of-share", "share"))); got != "n1" {
			t.Errorf("with a volume that is there: %q", got)
		}
		const want = "0/2 nodes are available: 1 node(s) had an agent older than v0.11.0: run `sheepctl cluster upgrade`, 1 node(s) were " +
			"run by another agent, which cannot provision volumes of shepherd.io/local."
		if got := place(c, plantest.Create(c, plantest.PodWithClaim("of-disk", "disk"))); got != want {
			t.Errorf("with a volume that nobody makes:\n%q, want\n%q", got, want)
		}
	})
}

func TestVolumesAreMadeWhereTheirClassAllows(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		in := func(zones ...string) corev1.TopologySelectorTerm {
			return corev1.TopologySelectorTerm{MatchLabelExpressions: []corev1.TopologySelectorLabelRequirement{{Key: corev1.LabelTopologyZone, Values: zones}}}
		}
		for node, zone := range map[string]string{"n1": "a", "n2": "b"} {
			plantest.Edit(c, plantest.Node(node), func(n *corev1.Node) { n.Labels[corev1.LabelTopologyZone] = zone })
		}
		const nowhere = "0/2 nodes are available: 2 node(s) didn't match the allowed topologies of the storage class."
		for name, test := range map[string]struct {
			terms []corev1.TopologySelectorTerm
			want  string
		}{
			"one": {[]corev1.TopologySelectorTerm{in("c"), in("d", "b")}, "n2"}, "none": {[]corev1.TopologySelectorTerm{in("c")}, nowhere},
		} {
			plantest.Create(c, &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: "example.com/disks",
				VolumeBindingMode: ptr.To(storagev1.VolumeBindingWaitForFirstConsumer), AllowedTopologies: test.terms})
			claim := plantest.Create(c, plantest.Claim(name, name, "1Gi"))
			if got := place(c, plantest.Create(c, plantest.PodWithClaim("of-"+name, name))); got != test.want {
				t.Errorf("%s: %q, want %q", name, got, test.want)
			}
			if got := plantest.Read(c, claim).Annotations[volumeutil.AnnotationSelectedNode]; test.want == nowhere && got != "" {
				t.Errorf("the provisioner is told to make a volume for %s", got)
			}
		}
	})
}

// A claim in use stays until its pod has gone. A volume that no node has created is not kept:
// it goes once its node has reported that no data is left.
func TestDeletedClaim(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		claim, pod := plantest.Create(c, plantest.Claim("data", volumeutil.LocalClass, "1Gi")), plantest.Create(c, plantest.PodWithClaim("user", "data"))
		node := place(c, pod)
		v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: plantest.Read(c, claim).Spec.VolumeName}}
		c.MustApply((&plan.Change{}).Delete(plantest.Read(c, claim), c.World().Now))
		c.Settle(Plan)
		if !c.Exists(claim) {
			t.Fatal("the claim went while its pod was there")
		}
		c.EndPod(plantest.Read(c, pod), 0)
		c.Settle(Plan)
		if !c.Exists(claim) {
			t.Fatal("the claim went while its finished pod was there")
		}
		if got := place(c, plantest.Create(c, plantest.PodWithClaim("late", "data"))); !strings.Contains(got, "is being deleted") {
			t.Errorf("a pod that comes late: %q", got)
		}
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, pod)))
		c.Settle(Plan)
		if c.Exists(claim) {
			t.Error("the claim is still there")
		}
		if got := plantest.Read(c, v).Finalizers; len(got) != 1 || got[0] != resource.FinalizerLocalData {
			t.Errorf("the volume waits for %v", got)
		}
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, plantest.Node(node)))) // and the data with it
		c.Settle(Plan)
		if c.Exists(v) {
			t.Error("the volume is still there")
		}
	})
}

func TestReclaimPolicies(t *testing.T) {
	for policy, want := range map[corev1.PersistentVolumeReclaimPolicy]corev1.PersistentVolumePhase{
		corev1.PersistentVolumeReclaimRetain: corev1.VolumeReleased,
		corev1.PersistentVolumeReclaimDelete: corev1.VolumeFailed, // nobody can remove what an administrator has made
	} {
		storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
			v := plantest.Volume("disk", "", "1Gi")
			v.Spec.PersistentVolumeReclaimPolicy = policy
			v = plantest.Create(c, v)
			claim := plantest.Create(c, plantest.Claim("data", "", "1Gi"))
			c.Settle(Plan)
			c.MustApply((&plan.Change{}).Delete(plantest.Read(c, claim), c.World().Now))
			c.Settle(Plan)
			if got := plantest.Read(c, v).Status.Phase; c.Exists(claim) || got != want {
				t.Errorf("%s: the volume is %s, want %s", policy, got, want)
			}
		})
	}
}

func TestLostVolume(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		v, claim := plantest.Create(c, plantest.Volume("disk", "", "1Gi")), plantest.Create(c, plantest.Claim("data", "", "1Gi"))
		c.Settle(Plan)
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, v)))
		c.Settle(Plan)
		if got := plantest.Read(c, claim).Status.Phase; got != corev1.ClaimLost {
			t.Errorf("the claim is %s", got)
		}
	})
}

// Provisioners that run as pods are told what to make, and their volumes are bound.
func TestExternalProvisioner(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "nas"}, Provisioner: "example.com/nas"})
		claim := plantest.Create(c, plantest.Claim("data", "nas", "1Gi"))
		c.Settle(Plan)
		claim = plantest.Read(c, claim)
		if claim.Annotations[volumeutil.AnnotationProvisioner] != "example.com/nas" {
			t.Fatalf("annotations %v", claim.Annotations)
		}
		v := plantest.Volume("made", "nas", "1Gi")
		v.Spec.ClaimRef = volumeutil.ClaimRef(claim)
		plantest.Create(c, v)
		c.Settle(Plan)
		if got := plantest.Read(c, claim); got.Status.Phase != corev1.ClaimBound || got.Spec.VolumeName != "made" {
			t.Errorf("the claim is %s to %q", got.Status.Phase, got.Spec.VolumeName)
		}
	})
}

// A pod's own volume comes and goes with the pod.
func TestEphemeralVolume(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		pod := plantest.Pod("web", nil)
		pod.Spec.Volumes = []corev1.Volume{{Name: "scratch", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{
			VolumeClaimTemplate: &corev1.PersistentVolumeClaimTemplate{Spec: plantest.Claim("", volumeutil.LocalClass, "1Gi").Spec}}}}}
		pod = plantest.Create(c, pod)
		c.Settle(Plan)
		if got := place(c, pod); got != "n1" && got != "n2" {
			t.Fatalf("the pod: %q", got)
		}
		claim := plantest.Claim("web-scratch", "", "1Gi")
		if got := plantest.Read(c, claim); got.Status.Phase != corev1.ClaimBound {
			t.Errorf("the claim is %s", got.Status.Phase)
		}
		c.MustApply((&plan.Change{}).Remove(plantest.Read(c, pod)))
		c.Settle(garbage.Plan)
		c.Settle(Plan)
		if c.Exists(claim) {
			t.Error("the claim has stayed")
		}
	})
}

// A claim may say itself that it is bound. Commands that are rejected for ever would keep the
// controller busy ten times a second.
func TestClaimOfADeletedVolumeWaitsQuietly(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *plantest.Cluster) {
		disk := plantest.Volume("disk", "", "1Gi")
		disk.Finalizers = []string{"example.com/backup"}
		disk = plantest.Create(c, disk)
		c.MustApply((&plan.Change{}).Delete(disk, c.World().Now))
		claim := plantest.Claim("data", "", "1Gi")
		claim.Annotations, claim.Spec.VolumeName = map[string]string{volumeutil.AnnotationBindCompleted: "yes"}, "disk"
		plantest.Create(c, claim)
		c.Settle(Plan)
		p, err := Plan(c.World())
		if err != nil || len(plantest.Commands(p)) > 0 {
			t.Errorf("still planned: %+v, %v", plantest.Commands(p), err)
		}
	})
}
