package scheduling

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// maxMembers limits the lookups for one pod. In a larger set, two members on one node are far from a majority.
const maxMembers = 64

// nodesOfStoppedMembers is scheduler.Source.ExpectedSiblings. A StatefulSet starts its members in order, so a member
// that needs a new volume may be placed before the others return to theirs. That volume then ties it to its node.
func (s *volumeBinder) nodesOfStoppedMembers(pod *corev1.Pod) (nodes []string) {
	prefixes := s.newClaimPrefixes(pod)
	if len(prefixes) == 0 {
		return nil
	}
	set, ok := plan.Decode[*appsv1.StatefulSet](s.World, s.ControllerIn(res.StatefulSets, pod))
	if !ok {
		return nil
	}
	first := int(ptr.Deref(set.Spec.Ordinals, appsv1.StatefulSetOrdinals{}).Start)
	for i := range min(int(ptr.Deref(set.Spec.Replicas, 1)), maxMembers) {
		member := fmt.Sprintf("%s-%d", set.Name, first+i)
		for _, prefix := range prefixes {
			claim := types.NamespacedName{Namespace: pod.Namespace, Name: prefix + member}
			if node := s.nodeOfUnusedClaim(claim, set); node != "" {
				nodes = append(nodes, node)
				break
			}
		}
	}
	return nodes
}

// newClaimPrefixes returns what precedes the pod's name in its claims that have no volume yet.
func (s *volumeBinder) newClaimPrefixes(pod *corev1.Pod) (prefixes []string) {
	for _, claim := range volumeutil.ClaimsOf(pod) {
		prefix, isOwn := strings.CutSuffix(claim.Name, pod.Name)
		if isOwn && s.VolumeOf(claim) == nil {
			prefixes = append(prefixes, prefix)
		}
	}
	return prefixes
}

// nodeOfUnusedClaim returns the only node that can mount a claim, or "". It is also "" if a member uses the claim,
// because that pod counts already.
func (s *volumeBinder) nodeOfUnusedClaim(claim types.NamespacedName, set *appsv1.StatefulSet) string {
	isMember := func(user *corev1.Pod) bool { return podutil.Active(user) && metav1.IsControlledBy(user, set) }
	volume := s.VolumeOf(claim)
	if volume == nil || slices.ContainsFunc(s.users(claim), isMember) {
		return ""
	}
	return resource.NodeOfVolume(volume)
}
