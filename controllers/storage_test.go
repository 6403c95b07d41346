package controllers

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
)

func room(text string) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceStorage: apiresource.MustParse(text)}
}

func testClaim(name, class, wanted string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: corev1.PersistentVolumeClaimSpec{
		AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, StorageClassName: &class,
		Resources: corev1.VolumeResourceRequirements{Requests: room(wanted)},
	}}
}

func testVolume(name, class, capacity string) *corev1.PersistentVolume {
	return &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PersistentVolumeSpec{
		AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, StorageClassName: class, Capacity: room(capacity),
		PersistentVolumeSource: corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/" + name}},
	}}
}

func withClaim(name, claim string) *corev1.Pod {
	pod := testPod(name, nil)
	pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
		PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}}}
	return pod
}

// storageCluster has the namespace and the nodes that claims are used on.
func storageCluster(t *testing.T, test func(t *testing.T, c *testCluster)) {
	bubble(t, func(t *testing.T, c *testCluster) {
		for _, name := range []string{"n1", "n2"} {
			edit(c, create(c, testNode(name)), func(n *corev1.Node) {
				asReady(n)
				n.Status.DeclaredFeatures = []string{resource.FeatureVolumes}
				n.Status.NodeInfo.ContainerRuntimeVersion = "shepherd://1"
			})
		}
		c.settle(planStorage)
		test(t, c)
	})
}

// place lets the scheduler and the binder work, and returns the pod's node, or why it has none.
func (c *testCluster) place(pod *corev1.Pod) string {
	c.t.Helper()
	c.settleNew(newSchedulingPlanner)
	c.settle(planStorage)
	pod = read(c, pod)
	if pod.Spec.NodeName != "" {
		return pod.Spec.NodeName
	}
	if waits := podCondition(pod, corev1.PodScheduled); waits != nil {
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
		"the smallest that is large enough": {volumes: []*corev1.PersistentVolume{testVolume("a", "", "9Gi"), testVolume("b", "", "2Gi"), testVolume("c", "", "1Mi")}, want: "b"},
		"none is large enough":              {volumes: []*corev1.PersistentVolume{testVolume("a", "", "1Mi")}},
		"of another class":                  {volumes: []*corev1.PersistentVolume{testVolume("a", "fast", "9Gi")}},
		"by its name":                       {claim: func(c *corev1.PersistentVolumeClaim) { c.Spec.VolumeName = "a" }, volumes: []*corev1.PersistentVolume{testVolume("a", "", "9Gi"), testVolume("b", "", "2Gi")}, want: "a"},
		"by its name, but too small":        {claim: func(c *corev1.PersistentVolumeClaim) { c.Spec.VolumeName = "a" }, volumes: []*corev1.PersistentVolume{testVolume("a", "", "1Mi"), testVolume("b", "", "2Gi")}},
		"another access mode": {claim: func(c *corev1.PersistentVolumeClaim) {
			c.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany}
		}, volumes: []*corev1.PersistentVolume{testVolume("a", "", "9Gi")}},
		"by labels that no volume has": {claim: func(c *corev1.PersistentVolumeClaim) {
			c.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"disk": "ssd"}}
		}, volumes: []*corev1.PersistentVolume{testVolume("a", "", "9Gi")}},
		"reserved for it": {volumes: []*corev1.PersistentVolume{testVolume("a", "", "2Gi"), testVolume("b", "", "9Gi")}, want: "b", change: func(v *corev1.PersistentVolume) {
			if v.Name == "b" {
				v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "default", Name: "data"}
			}
		}},
		"reserved for another": {volumes: []*corev1.PersistentVolume{testVolume("a", "", "2Gi")}, change: func(v *corev1.PersistentVolume) {
			v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "default", Name: "other"}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			storageCluster(t, func(t *testing.T, c *testCluster) {
				for _, v := range tt.volumes {
					if tt.change != nil {
						tt.change(v)
					}
					create(c, v)
				}
				claim := testClaim("data", "", "1Gi")
				if tt.claim != nil {
					tt.claim(claim)
				}
				claim = create(c, claim)
				c.settle(planStorage)
				claim = read(c, claim)
				if tt.want == "" {
					if claim.Status.Phase != corev1.ClaimPending {
						t.Errorf("the claim is %s to %s", claim.Status.Phase, claim.Spec.VolumeName)
					}
					return
				}
				v := read(c, testVolume(tt.want, "", "1Gi"))
				if claim.Status.Phase != corev1.ClaimBound || claim.Spec.VolumeName != tt.want || v.Status.Phase != corev1.VolumeBound || v.Spec.ClaimRef.UID != claim.UID {
					t.Errorf("the claim is %s to %q, the volume %s", claim.Status.Phase, claim.Spec.VolumeName, v.Status.Phase)
				}
			})
		})
	}
}

// The first pod chooses the node, and all later ones go there.
func TestLocalVolumeStaysOnItsNode(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *testCluster) {
		claim := testClaim("data", "", "1Gi")
		claim.Spec.StorageClassName = nil
		claim = create(c, claim)
		c.settle(planStorage)
		if claim = read(c, claim); claim.Status.Phase != corev1.ClaimPending || *claim.Spec.StorageClassName != localClass {
			t.Fatalf("without a pod the claim is %s, of class %s", claim.Status.Phase, *claim.Spec.StorageClassName)
		}
		node := c.place(create(c, withClaim("first", "data")))
		claim = read(c, claim)
		if claim.Status.Phase != corev1.ClaimBound {
			t.Fatalf("the claim is %s, the pod on %q", claim.Status.Phase, node)
		}
		v := read(c, &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: claim.Spec.VolumeName}})
		if resource.NodeOfVolume(v) != node || !resource.IsLocalData(v) {
			t.Errorf("the volume is on %q, the pod on %q", resource.NodeOfVolume(v), node)
		}
		for i := range 4 {
			if got := c.place(create(c, withClaim(fmt.Sprint("later-", i), "data"))); got != node {
				t.Errorf("a later pod: %q, want %q", got, node)
			}
		}
		edit(c, testNode(node), func(n *corev1.Node) { n.Spec.Unschedulable = true })
		if got := c.place(create(c, withClaim("homeless", "data"))); !strings.Contains(got, "1 node(s) had volume node affinity conflict") {
			t.Errorf("with its node closed: %q", got)
		}
	})
}

// Two pods that come at the same time agree on the node of their common claim.
func TestPodsOfOneNewClaimMeet(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *testCluster) {
		create(c, testClaim("data", localClass, "1Gi"))
		a, b := create(c, withClaim("a", "data")), create(c, withClaim("b", "data"))
		if one, other := c.place(a), c.place(b); one != other {
			t.Errorf("nodes %q and %q", one, other)
		}
	})
}

// The claims of a set have the default class from the start, so its pods are placed at once,
// and no event says that they have to wait.
func TestSetsGetVolumesOfTheDefaultClass(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *testCluster) {
		set, claim := testStatefulSet("db", 1), testClaim("data", "", "1Gi")
		claim.Spec.StorageClassName = nil
		set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*claim}
		create(c, set)
		c.settle(planStatefulSets)
		c.settleNew(newSchedulingPlanner)
		if pod := c.pods("default")[0]; pod.Spec.NodeName == "" {
			t.Errorf("%+v", pod.Status.Conditions)
		}
	})
}

func TestPodsWaitForTheirClaims(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *testCluster) {
		create(c, &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "byhand"}, Provisioner: noProvisioner,
			VolumeBindingMode: ptr.To(storagev1.VolumeBindingWaitForFirstConsumer)})
		create(c, testClaim("none", "", "1Gi"))
		create(c, testClaim("byhand", "byhand", "1Gi"))
		single := testClaim("single", localClass, "1Gi")
		single.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOncePod}
		create(c, single)
		c.place(create(c, withClaim("user", "single")))
		for claim, want := range map[string]string{
			"missing": `persistentvolumeclaim "missing" not found`,
			"none":    "pod has unbound immediate PersistentVolumeClaims",
			"byhand":  "node(s) didn't find available persistent volumes to bind",
			"single":  "ReadWriteOncePod access mode already in-use by another pod",
		} {
			if got := c.place(create(c, withClaim("of-"+claim, claim))); !strings.Contains(got, want) {
				t.Errorf("%s: %q, want %q", claim, got, want)
			}
		}
		disk := testVolume("disk", "byhand", "1Gi")
		disk.Spec.NodeAffinity = resource.OnNode("n2")
		create(c, disk)
		c.settle(planStorage)
		if got := c.place(withClaim("of-byhand", "byhand")); got != "n2" {
			t.Errorf("with a volume on n2: %q", got)
		}
		if got := read(c, testClaim("byhand", "", "1Gi")); got.Spec.VolumeName != "disk" {
			t.Errorf("the claim has %q", got.Spec.VolumeName)
		}
	})
}

// Nodes that others run declare none of the features of the cluster's own agents.
func TestClaimsOnNodesThatOthersRun(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *testCluster) {
		for _, name := range []string{"n1", "n2"} {
			edit(c, testNode(name), func(n *corev1.Node) {
				n.Status.DeclaredFeatures = nil
				n.Status.NodeInfo.ContainerRuntimeVersion = map[string]string{"n1": "containerd://2.1", "n2": "shepherd://1"}[name]
			})
		}
		create(c, testVolume("share", "", "1Gi"))
		create(c, testClaim("share", "", "1Gi"))
		create(c, testClaim("disk", localClass, "1Gi"))
		c.settle(planStorage)
		if got := c.place(create(c, withClaim("of-share", "share"))); got != "n1" {
			t.Errorf("with a volume that is there: %q", got)
		}
		const want = "0/2 nodes are available: 1 node(s) had an older agent that does not support persistent volumes, 1 node(s) were " +
			"run by another agent, which cannot provision volumes of shepherd.io/local."
		if got := c.place(create(c, withClaim("of-disk", "disk"))); got != want {
			t.Errorf("with a volume that nobody makes:\n%q, want\n%q", got, want)
		}
	})
}

func TestVolumesAreMadeWhereTheirClassAllows(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *testCluster) {
		in := func(zones ...string) corev1.TopologySelectorTerm {
			return corev1.TopologySelectorTerm{MatchLabelExpressions: []corev1.TopologySelectorLabelRequirement{{Key: corev1.LabelTopologyZone, Values: zones}}}
		}
		for node, zone := range map[string]string{"n1": "a", "n2": "b"} {
			edit(c, testNode(node), func(n *corev1.Node) { n.Labels[corev1.LabelTopologyZone] = zone })
		}
		const nowhere = "0/2 nodes are available: 2 node(s) didn't match the allowed topologies of the storage class."
		for name, test := range map[string]struct {
			terms []corev1.TopologySelectorTerm
			want  string
		}{
			"one": {[]corev1.TopologySelectorTerm{in("c"), in("d", "b")}, "n2"}, "none": {[]corev1.TopologySelectorTerm{in("c")}, nowhere},
		} {
			create(c, &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: "example.com/disks",
				VolumeBindingMode: ptr.To(storagev1.VolumeBindingWaitForFirstConsumer), AllowedTopologies: test.terms})
			claim := create(c, testClaim(name, name, "1Gi"))
			if got := c.place(create(c, withClaim("of-"+name, name))); got != test.want {
				t.Errorf("%s: %q, want %q", name, got, test.want)
			}
			if got := read(c, claim).Annotations[annotationSelectedNode]; test.want == nowhere && got != "" {
				t.Errorf("the provisioner is told to make a volume for %s", got)
			}
		}
	})
}

// A claim in use stays until its pod has gone. Then the volume goes, once its node has removed
// the data.
func TestDeletedClaim(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *testCluster) {
		claim, pod := create(c, testClaim("data", localClass, "1Gi")), create(c, withClaim("user", "data"))
		node := c.place(pod)
		v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: read(c, claim).Spec.VolumeName}}
		c.must((&change{}).delete(read(c, claim), c.world().now))
		c.settle(planStorage)
		if !c.exists(claim) {
			t.Fatal("the claim went while its pod was there")
		}
		if got := c.place(create(c, withClaim("late", "data"))); !strings.Contains(got, "is being deleted") {
			t.Errorf("a pod that comes late: %q", got)
		}
		c.must((&change{}).remove(read(c, pod)))
		c.settle(planStorage)
		if c.exists(claim) {
			t.Error("the claim is still there")
		}
		if got := read(c, v).Finalizers; len(got) != 1 || got[0] != resource.FinalizerLocalData {
			t.Errorf("the volume waits for %v", got)
		}
		c.must((&change{}).remove(read(c, testNode(node)))) // and the data with it
		c.settle(planStorage)
		if c.exists(v) {
			t.Error("the volume is still there")
		}
	})
}

func TestReclaimPolicies(t *testing.T) {
	for policy, want := range map[corev1.PersistentVolumeReclaimPolicy]corev1.PersistentVolumePhase{
		corev1.PersistentVolumeReclaimRetain: corev1.VolumeReleased,
		corev1.PersistentVolumeReclaimDelete: corev1.VolumeFailed, // nobody can remove what an administrator has made
	} {
		storageCluster(t, func(t *testing.T, c *testCluster) {
			v := testVolume("disk", "", "1Gi")
			v.Spec.PersistentVolumeReclaimPolicy = policy
			v = create(c, v)
			claim := create(c, testClaim("data", "", "1Gi"))
			c.settle(planStorage)
			c.must((&change{}).delete(read(c, claim), c.world().now))
			c.settle(planStorage)
			if got := read(c, v).Status.Phase; c.exists(claim) || got != want {
				t.Errorf("%s: the volume is %s, want %s", policy, got, want)
			}
		})
	}
}

func TestLostVolume(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *testCluster) {
		v, claim := create(c, testVolume("disk", "", "1Gi")), create(c, testClaim("data", "", "1Gi"))
		c.settle(planStorage)
		c.must((&change{}).remove(read(c, v)))
		c.settle(planStorage)
		if got := read(c, claim).Status.Phase; got != corev1.ClaimLost {
			t.Errorf("the claim is %s", got)
		}
	})
}

// Provisioners that run as pods are told what to make, and their volumes are bound.
func TestExternalProvisioner(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *testCluster) {
		create(c, &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "nas"}, Provisioner: "example.com/nas"})
		claim := create(c, testClaim("data", "nas", "1Gi"))
		c.settle(planStorage)
		claim = read(c, claim)
		if claim.Annotations[annotationProvisioner] != "example.com/nas" {
			t.Fatalf("annotations %v", claim.Annotations)
		}
		v := testVolume("made", "nas", "1Gi")
		v.Spec.ClaimRef = claimRef(claim)
		create(c, v)
		c.settle(planStorage)
		if got := read(c, claim); got.Status.Phase != corev1.ClaimBound || got.Spec.VolumeName != "made" {
			t.Errorf("the claim is %s to %q", got.Status.Phase, got.Spec.VolumeName)
		}
	})
}

// A pod's own volume comes and goes with the pod.
func TestEphemeralVolume(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *testCluster) {
		pod := testPod("web", nil)
		pod.Spec.Volumes = []corev1.Volume{{Name: "scratch", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{
			VolumeClaimTemplate: &corev1.PersistentVolumeClaimTemplate{Spec: testClaim("", localClass, "1Gi").Spec}}}}}
		pod = create(c, pod)
		c.settle(planStorage)
		if got := c.place(pod); got != "n1" && got != "n2" {
			t.Fatalf("the pod: %q", got)
		}
		claim := testClaim("web-scratch", "", "1Gi")
		if got := read(c, claim); got.Status.Phase != corev1.ClaimBound {
			t.Errorf("the claim is %s", got.Status.Phase)
		}
		c.must((&change{}).remove(read(c, pod)))
		c.settle(planGarbage)
		c.settle(planStorage)
		if c.exists(claim) {
			t.Error("the claim has stayed")
		}
	})
}

// A claim may say itself that it is bound. Commands that are refused for ever would keep the
// controller busy ten times a second.
func TestClaimOfADeletedVolumeWaitsQuietly(t *testing.T) {
	storageCluster(t, func(t *testing.T, c *testCluster) {
		disk := testVolume("disk", "", "1Gi")
		disk.Finalizers = []string{"example.com/backup"}
		disk = create(c, disk)
		c.must((&change{}).delete(disk, c.world().now))
		claim := testClaim("data", "", "1Gi")
		claim.Annotations, claim.Spec.VolumeName = map[string]string{annotationBindCompleted: "yes"}, "disk"
		create(c, claim)
		c.settle(planStorage)
		p, err := planStorage(c.world())
		if err != nil || len(p.commands()) > 0 {
			t.Errorf("still planned: %+v, %v", p.commands(), err)
		}
	})
}
