package findings

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/poddata"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/nodeloss"
)

// Drain estimates what the eviction of a node's pods costs. It names pods as NAMESPACE/NAME.
type Drain struct {
	// Pods are all but those of DaemonSets. The other lists are parts of this one.
	Pods []string
	// Stranded pods fit no other node, by their volumes, constraints or requests.
	Stranded []string
	// Interrupted pods are their workload's only replica, and stop before their replacement starts.
	Interrupted []string
	// Moved pods have another replica or a replacement, which serves while they stop.
	Moved []string
	// Unowned pods get no replacement.
	Unowned []string
	// EmptyDir and HostPath pods may leave data or a device behind.
	EmptyDir, HostPath []string
}

// Staying returns the pods that are better left on a node that will be back soon.
func (d Drain) Staying() []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(d.Stranded, d.HostPath))))
}

// DrainOf takes all nodes and volumes of a cluster, and its pods that have not finished.
func DrainOf(node string, nodes []corev1.Node, pods []corev1.Pod, volumes []corev1.PersistentVolume) (Drain, error) {
	var up []*corev1.Node
	for i := range nodes {
		if wire.HealthOf(&nodes[i]) != wire.NodeDown || nodes[i].Name == node {
			up = append(up, &nodes[i])
		}
	}
	placement := nodeloss.New(up, nil)
	var all []*corev1.PersistentVolume
	for i := range volumes {
		all = append(all, &volumes[i])
	}
	placement.SetVolumes(all)
	var evicted []*corev1.Pod
	for i := range pods {
		pod := &pods[i]
		if err := placement.Add(pod); err != nil {
			return Drain{}, err
		}
		owner := metav1.GetControllerOf(pod)
		if pod.Spec.NodeName == node && (owner == nil || owner.Kind != "DaemonSet") {
			evicted = append(evicted, pod)
		}
	}
	unmovable := placement.Unmovable(node, evicted)
	var d Drain
	for _, pod := range evicted {
		owner := metav1.GetControllerOf(pod)
		name := pod.Namespace + "/" + pod.Name
		d.Pods = append(d.Pods, name)
		if pod.DeletionTimestamp != nil {
			continue
		}
		claimed := volumesClaimedBy(pod, volumes)
		moves := unmovable[pod] == nil
		ties := tiesWithVolumes(pod, claimed)
		hasHostPath := ties.HostPath != "" || ties.Device != ""
		leaves := moves && !hasHostPath
		interrupted := isInterrupted(pod, pods, len(claimed) > 0)
		for list, belongs := range map[*[]string]bool{
			&d.Stranded:    !moves,
			&d.Interrupted: leaves && interrupted,
			&d.Moved:       leaves && !interrupted && owner != nil && owner.Kind != "Job",
			&d.Unowned:     owner == nil,
			&d.EmptyDir:    slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return poddata.MayHoldData(&pod.Spec, &v) }),
			&d.HostPath:    hasHostPath,
		} {
			if belongs {
				*list = append(*list, name)
			}
		}
	}
	return d, nil
}

func volumesClaimedBy(pod *corev1.Pod, volumes []corev1.PersistentVolume) (claimed []*corev1.PersistentVolume) {
	claims := wire.PersistentClaims(pod)
	for i := range volumes {
		ref := volumes[i].Spec.ClaimRef
		if ref == nil || ref.Namespace != pod.Namespace || volumes[i].Status.Phase == corev1.VolumeReleased {
			continue
		}
		if slices.Contains(claims, ref.Name) {
			claimed = append(claimed, &volumes[i])
		}
	}
	return claimed
}

// tiesWithVolumes returns the ties of a pod whose claims are known only by their volumes.
func tiesWithVolumes(pod *corev1.Pod, claimed []*corev1.PersistentVolume) resource.Ties {
	return resource.TiesWith(pod, resource.PodFacts{Claim: func(claim string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
		for _, volume := range claimed {
			if volume.Spec.ClaimRef.Name == claim {
				return &corev1.PersistentVolumeClaim{Spec: corev1.PersistentVolumeClaimSpec{AccessModes: volume.Spec.AccessModes}}, volume
			}
		}
		return nil, nil
	}})
}

// isInterrupted is false for the stateless pod of a Deployment, whose eviction waits for its replacement.
func isInterrupted(pod *corev1.Pod, all []corev1.Pod, hasClaims bool) bool {
	owner := metav1.GetControllerOf(pod)
	if owner == nil || owner.Kind == "Job" {
		return false
	}
	if owner.Kind == "ReplicaSet" && !hasClaims && resource.OwnTies(pod).NoCopy == "" {
		return false
	}
	return !slices.ContainsFunc(all, func(other corev1.Pod) bool {
		sibling := metav1.GetControllerOf(&other)
		elsewhere := other.Spec.NodeName != pod.Spec.NodeName
		return sibling != nil && sibling.UID == owner.UID && elsewhere && resource.Healthy(&other)
	})
}
