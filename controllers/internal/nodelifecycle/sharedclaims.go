package nodelifecycle

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// maxSharedBytes keeps the record below the size limit of annotations. Further pods count as single writers.
const maxSharedBytes = 64 << 10

// recordSharedClaims writes resource.AnnotationSharedClaims. The record only grows while the node is down, and is
// removed at its return.
func (n *pass) recordSharedClaims(node *corev1.Node) *plan.Change {
	stored, wanted := node.Annotations[resource.AnnotationSharedClaims], ""
	if wire.HealthOf(node) == wire.NodeDown {
		wanted = n.addSharedClaims(stored, node)
	}
	if wanted == stored {
		return &plan.Change{}
	}
	updated := node.DeepCopy()
	delete(updated.Annotations, resource.AnnotationSharedClaims)
	if wanted != "" {
		metav1.SetMetaDataAnnotation(&updated.ObjectMeta, resource.AnnotationSharedClaims, wanted)
	}
	return (&plan.Change{}).IfLive(node).Update(node, updated)
}

func (n *pass) addSharedClaims(list string, node *corev1.Node) string {
	for _, pod := range n.podsOn(node.Name) {
		for _, name := range volumeutil.ClaimsOf(pod) {
			claim := n.volumes.Claim(name)
			if claim == nil || !resource.MayBeShared(claim, n.volumes.VolumeOf(name)) || resource.SharedAtLoss(node, pod, name.Name) {
				continue
			}
			shares := func(peer *corev1.Pod) bool {
				return !arrivalOf(peer).After(downSince(node)) && resource.SharesClaim(pod, peer, name.Name)
			}
			if len(list) < maxSharedBytes && slices.ContainsFunc(n.volumes.RunningPods(name), shares) {
				list += "," + resource.SharedClaim(pod, name.Name)
			}
		}
	}
	return strings.TrimPrefix(list, ",")
}

// downSince returns the time of the first sign that a node is down.
func downSince(node *corev1.Node) time.Time {
	notReady := wire.NodeCondition(node, corev1.NodeReady).LastTransitionTime.Time
	unreachable := wire.NodeCondition(node, wire.ConditionUnreachable).LastTransitionTime.Time
	if wire.VerdictOf(node) == wire.Reachable {
		return notReady
	}
	if !wire.NodeReady(node) && notReady.Before(unreachable) {
		return notReady
	}
	return unreachable
}
