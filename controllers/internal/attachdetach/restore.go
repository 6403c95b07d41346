package attachdetach

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

const awaitsConfirmation = "the cluster was restored or recovered, and its original may still use the volume. If the original is gone, run sheepctl cluster confirm-restore"

// sharedWithOriginal reports whether the volume came with a backup whose restore is not confirmed.
func (v *csiVolume) sharedWithOriginal() bool {
	return slices.ContainsFunc(v.sources, func(s *corev1.PersistentVolume) bool { return v.View.FromUnconfirmedRestore(plan.KeyOf(s)) })
}

// holdForRestore leaves out the users of a shared volume on nodes that the original does not have.
func (v *csiVolume) holdForRestore(waiting []volumeUser) (others []volumeUser) {
	if !v.sharedWithOriginal() {
		return waiting
	}
	for _, u := range waiting {
		node := u.pod.Spec.NodeName
		if v.View.FromUnconfirmedRestore(fsm.Key{Resource: res.Nodes, Name: node}) && !v.View.IsRehearsal() {
			others = append(others, u)
			continue
		}
		v.warnUsers(node, "Waiting", awaitsConfirmation)
		v.plan.RequeueAfter(v.Config.ReplicationPeriod)
	}
	return others
}
