package scheduling

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// checkPredecessors says that a pod on a lost node may still write to one of the pod's claims, or returns "".
// Nothing else keeps a second writer from shared storage, such as an NFS export.
func (s *volumeBinder) checkPredecessors(pod *corev1.Pod) string {
	for _, name := range volumeutil.ClaimsOf(pod) {
		claim, users := s.Claim(name), s.users(name)
		at := slices.IndexFunc(users, func(user *corev1.Pod) bool { return s.isStranded(user) && !s.mayRunBeside(pod, user, name.Name) })
		if at >= 0 && claim != nil && resource.NeedsEndOfWriter(claim, s.Volume(claim.Spec.VolumeName)) {
			return fmt.Sprintf("persistentvolumeclaim %q allows a single writer, and pod %s may still run on node %s",
				claim.Name, users[at].Name, users[at].Spec.NodeName)
		}
	}
	return ""
}

// mayRunBeside reports whether a stranded pod was one of the claim's several writers, and is not the pod's own
// predecessor that must run once.
func (s *volumeBinder) mayRunBeside(pod, stranded *corev1.Pod, claim string) bool {
	node := s.Node(stranded.Spec.NodeName)
	if node == nil || !resource.SharedAtLoss(node, stranded, claim) {
		return false
	}
	several, _ := resource.IsOneOfSeveral(s.Decoder, s.View, stranded) // false for an owner that cannot be read
	return several || !resource.SameWorkload(pod, stranded)
}

// isStranded reports whether a pod is terminating on a node that is down. An evicted pod counts until it has
// ended, because it learns of its deletion only when its node returns.
func (s *volumeBinder) isStranded(pod *corev1.Pod) bool {
	if pod.DeletionTimestamp == nil {
		return false
	}
	node := s.Node(pod.Spec.NodeName)
	return podutil.EvictedByNode(pod) || node == nil || wire.HealthOf(node) == wire.NodeDown
}
