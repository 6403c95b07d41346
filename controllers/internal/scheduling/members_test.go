package scheduling

import (
	"fmt"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// In each case, the first member needs a new volume, and only w3 is right. That node has more other pods.
func TestNewVolumeAvoidsTheVolumesOfStoppedMembers(t *testing.T) {
	for name, tt := range map[string]struct {
		start, replicas int32
		// volumes has the nodes of the following members, of which the first few are running.
		volumes []string
		running int
		// isMounted says that a pod outside the set mounts each volume.
		isMounted bool
	}{
		"all are stopped":                 {replicas: 3, volumes: []string{"w1", "w2"}},
		"one is running":                  {replicas: 3, volumes: []string{"w1", "w2"}, running: 1},
		"other pods mount the volumes":    {replicas: 3, volumes: []string{"w1", "w2"}, isMounted: true},
		"the ordinals begin at 100":       {start: 100, replicas: 3, volumes: []string{"w1", "w2"}},
		"a running member counts once":    {replicas: 6, volumes: []string{"w3", "w1", "w1", "w2", "w2"}, running: 1},
		"a removed member does not count": {replicas: 3, volumes: []string{"w1", "w2", "w3", "w3"}},
	} {
		t.Run(name, func(t *testing.T) {
			plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
				for _, node := range c.ReadyNodes("w1", "w2", "w3") {
					plantest.Edit(c, node, plantest.WithAgent)
				}
				for i := range 3 {
					c.PodOn(fmt.Sprint("other-", i), "w3")
				}
				plantest.Create(c, &storagev1.StorageClass{
					ObjectMeta: metav1.ObjectMeta{Name: "local"}, Provisioner: resource.LocalProvisioner,
					VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
				})
				set := plantest.StatefulSet("db", tt.replicas)
				set.Spec.Ordinals = &appsv1.StatefulSetOrdinals{Start: tt.start}
				set = plantest.Create(c, set)
				for i, node := range tt.volumes {
					member := memberOf(set, int(tt.start)+1+i)
					createBoundClaim(c, "data-"+member.Name, node)
					if tt.isMounted {
						reader := plantest.PodWithClaim(fmt.Sprint("reader-", i), "data-"+member.Name)
						reader.Spec.NodeName = node
						plantest.Create(c, reader)
					}
					if i < tt.running {
						member.Spec.NodeName = node
						plantest.Create(c, member)
					}
				}
				pod := memberOf(set, int(tt.start))
				plantest.Create(c, plantest.Claim("data-"+pod.Name, "local", "1Gi"))
				plantest.Create(c, pod)
				c.SettleNew(NewPlanner)
				if got := plantest.Read(c, pod); got.Spec.NodeName != "w3" {
					t.Errorf("%s is on node %q, want w3: %v", pod.Name, got.Spec.NodeName, got.Status.Conditions)
				}
			})
		})
	}
}

func memberOf(set *appsv1.StatefulSet, ordinal int) *corev1.Pod {
	name := fmt.Sprintf("%s-%d", set.Name, ordinal)
	pod := plantest.PodWithClaim(name, "data-"+name)
	kind := appsv1.SchemeGroupVersion.WithKind("StatefulSet")
	pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, kind)}
	return pod
}

func createBoundClaim(c *plantest.Cluster, name, node string) {
	volume := plantest.Volume(name, "local", "1Gi")
	volume.Spec.NodeAffinity = resource.OnNode(node)
	volume.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "default", Name: name}
	plantest.Create(c, volume)
	claim := plantest.Claim(name, "local", "1Gi")
	claim.Spec.VolumeName = name
	claim = plantest.Create(c, claim)
	plantest.Edit(c, claim, func(claim *corev1.PersistentVolumeClaim) { claim.Status.Phase = corev1.ClaimBound })
}
