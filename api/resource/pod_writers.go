package resource

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/wire"
)

// AnnotationSharedClaims on a Node that is down lists, with commas, the ReadWriteOnce claims that its pods shared with
// other nodes when it was lost. Each entry is a SharedClaim. The node controller writes it, because the other
// nodes' pods may end while the outage lasts.
const AnnotationSharedClaims = "shepherd.io/shared-claims"

// SharedClaim returns an entry of AnnotationSharedClaims.
func SharedClaim(pod *corev1.Pod, claim string) string { return string(pod.UID) + "/" + claim }

// SharedAtLoss reports whether the pod's node has recorded that claim as shared.
func SharedAtLoss(node *corev1.Node, pod *corev1.Pod, claim string) bool {
	list := node.Annotations[AnnotationSharedClaims]
	return list != "" && slices.Contains(strings.Split(list, ","), SharedClaim(pod, claim))
}

// NeedsEndOfWriter reports whether a claim may get a new pod only after its writer on a lost node has provably
// ended. A local volume needs no proof: the new pod waits for the same node, whose agent stops the old one first.
// volume is nil for a claim that has none.
func NeedsEndOfWriter(claim *corev1.PersistentVolumeClaim, volume *corev1.PersistentVolume) bool {
	if volume == nil {
		return false
	}
	isLocal := volume.Spec.Local != nil && NodeOfVolume(volume) != "" && !replica.Is(volume)
	return !isLocal && singleWriter(claim.Spec.AccessModes)
}

// MayBeShared reports whether a claim asks for a single writer, but nothing keeps several nodes from writing to it.
// Many manifests say ReadWriteOnce for an NFS export that all their replicas use.
func MayBeShared(claim *corev1.PersistentVolumeClaim, volume *corev1.PersistentVolume) bool {
	return NeedsEndOfWriter(claim, volume) && !replica.Is(volume) && !slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteOncePod)
}

func singleWriter(modes []corev1.PersistentVolumeAccessMode) bool {
	return !slices.Contains(modes, corev1.ReadWriteMany) &&
		(slices.Contains(modes, corev1.ReadWriteOnce) || slices.Contains(modes, corev1.ReadWriteOncePod))
}

// SharesClaim reports whether peer shows that the claim has several writers: both pods run, on different nodes, and
// peer can write to it.
//
// That does not show that the pod itself can run twice. It may be a database, and peer its backup. So only one of
// several replicas gets a successor for it, and any other pod merely stops blocking other workloads.
func SharesClaim(pod, peer *corev1.Pod, claim string) bool {
	elsewhere := peer.Spec.NodeName != pod.Spec.NodeName
	bothRun := pod.Status.Phase == corev1.PodRunning && peer.Status.Phase == corev1.PodRunning
	return elsewhere && bothRun && slices.ContainsFunc(peer.Spec.Volumes, func(v corev1.Volume) bool {
		return wire.VolumeClaim(peer, &v) == claim && mayWrite(peer, &v)
	})
}

// SameWorkload reports whether one pod may be the other's successor. That is so for all pods without a controller.
func SameWorkload(a, b *corev1.Pod) bool { return workloadName(a) == workloadName(b) }

// workloadName is the same for the pods of all ReplicaSets of a Deployment.
func workloadName(pod *corev1.Pod) string {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return ""
	}
	return owner.Kind + "/" + strings.TrimSuffix(owner.Name, "-"+pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey])
}
