package drill

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
)

// machinesHealthy fails if any machine is already out of service: the next would be the second loss.
func machinesHealthy(members []wire.Member, nodes []corev1.Node) error {
	for _, m := range members {
		if !m.Healthy {
			return fmt.Errorf("server %s is not healthy (%s): repair or remove it first", m.Name, m.Detail)
		}
	}
	for i := range nodes {
		switch n := &nodes[i]; {
		case !wire.NodeReady(n):
			return fmt.Errorf("node %s is not Ready: repair or remove it first", n.Name)
		case wire.VerdictOf(n) != wire.Reachable:
			return fmt.Errorf("node %s is %s: see `sheepctl doctor`", n.Name, wire.VerdictOf(n))
		case n.Spec.Unschedulable:
			return fmt.Errorf("node %s is cordoned: finish its maintenance, and run `sheepctl uncordon %[1]s`", n.Name)
		}
	}
	return nil
}

func noFencedPods(pods []corev1.Pod) error {
	for i := range pods {
		if pod := &pods[i]; pod.Spec.NodeName != "" && pod.Annotations[wire.AnnotationFence] != "" && !wire.PodFinished(pod) {
			return fmt.Errorf("losing %s could kill the fenced pod %s/%s: to accept that, test each machine with --node", pod.Spec.NodeName, pod.Namespace, pod.Name)
		}
	}
	return nil
}

// workloadsSettled fails while a workload lacks replicas, has a surplus, or moves a pod. One without
// any Ready pod has nothing to lose, so it does not count.
func workloadsSettled(pods []corev1.Pod, sets []appsv1.ReplicaSet) error {
	type count struct {
		name          string
		ready, active int
	}
	var owners []types.UID
	counts, wanted := map[types.UID]*count{}, map[types.UID]int{}
	for _, set := range sets {
		if set.Spec.Replicas != nil {
			wanted[set.UID] = int(*set.Spec.Replicas)
		}
	}
	for i := range pods {
		pod := &pods[i]
		owner := metav1.GetControllerOf(pod)
		if owner == nil || !wire.PodActive(pod) || !slices.Contains([]string{"ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet"}, owner.Kind) {
			continue
		}
		if isMoved(pod) {
			return fmt.Errorf("the pod %s/%s is being moved", pod.Namespace, pod.Name)
		}
		if counts[owner.UID] == nil {
			counts[owner.UID], owners = &count{name: owner.Kind + " " + pod.Namespace + "/" + owner.Name}, append(owners, owner.UID)
		}
		counts[owner.UID].active++
		if resource.Healthy(pod) {
			counts[owner.UID].ready++
		}
	}
	for _, uid := range owners {
		c := counts[uid]
		want, known := wanted[uid]
		if !known {
			want = c.active
		}
		if c.ready > 0 && (c.ready != want || c.active != want) {
			return fmt.Errorf("%s wants %d pods, and has %d, of which %d are Ready", c.name, want, c.active, c.ready)
		}
	}
	return nil
}
