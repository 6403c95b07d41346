package nodelifecycle

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// releaseSingleWriters frees the single writers of a node that is Lost, or whose heartbeats have ended, for
// replacement. It returns the pods for which it has planned a change.
//
// The node's state only says that waiting is useless. Safety rests on other evidence: a fenced pod's lease has
// ended, or the node can no longer reach anything that the pod can write to.
func (n *pass) releaseSingleWriters(node *corev1.Node) (changed map[types.UID]bool) {
	isLost := wire.VerdictOf(node) == wire.Lost
	isSilent := nodeutil.ReadyStatus(node) == corev1.ConditionUnknown
	if n.Ages == nil || (!isLost && !isSilent) {
		return nil
	}
	changed = map[types.UID]bool{}
	for _, pod := range n.podsOn(node.Name) {
		c, terminating := (&plan.Change{}).IfLive(node), pod.DeletionTimestamp != nil
		switch {
		case resource.FenceAfter(pod) == 0:
			if terminating {
				n.releaseCutOff(c, pod, node)
			}
		case !isLost: // evict releases its fenced pods
		case !enforcesFence(node):
		case terminating:
			n.releaseFenced(c, pod, n.NodeAge(node))
		case n.wantsEarlyReplacement(pod):
			n.evictFenced(c, pod, node)
		}
		changed[pod.UID] = len(c.Ops) > 0
	}
	return changed
}

// wantsEarlyReplacement is false for a pod whose deletion gains nothing: its node restarts it if it returns.
func (n *pass) wantsEarlyReplacement(pod *corev1.Pod) bool {
	return WantsReplacement(n.volumes, pod, n.otherNodes(pod.Spec.NodeName))
}

// WantsReplacement reports whether a pod's controller would replace it with one that can run on one of
// the nodes, and the pod has not asked to wait for its own.
func WantsReplacement(volumes *volumeutil.Cache, pod *corev1.Pod, nodes []*corev1.Node) bool {
	owner := plan.ControllerOf(pod)
	if owner == nil || podutil.Finished(pod) || podutil.ToleratesLonger(pod, volumes.Config.EvictionGrace) || pinnedByOwner(volumes.World, pod, owner) {
		return false
	}
	return hasAlternative(volumes, pod, nodes)
}

// WritesOnlyToClaims reports whether all that a pod's successor could read of its writes is in its claims.
func WritesOnlyToClaims(pod *corev1.Pod) bool {
	return resource.OwnTies(pod).HostPath == "" && !slices.ContainsFunc(pod.Spec.Volumes, writesElsewhere)
}

// evictFenced marks a fenced pod as deleted, at the last moment that does not delay its replacement.
// Until then, a node that returns keeps it.
func (n *pass) evictFenced(c *plan.Change, pod *corev1.Pod, node *corev1.Node) {
	if left := fenceTimeout(pod) - n.NodeAge(node); left > 0 {
		n.plan.RequeueAfter(left)
		return
	}
	n.deleteDisrupted(c, pod)
	n.RecordEvent(c, pod, plan.Event{Source: evictionEventSource, Reason: "TaintManagerEviction",
		Message: "Deleting the pod: node " + node.Name + " is lost, and the pod's fencing lease has ended"})
	n.plan.Add(c)
	n.plan.RequeueAfter(0) // its removal needs a heartbeat age from after this mark
}

// releaseCutOff removes a terminating pod whose volumes were all detached from its node, by a storage operator
// or after a shutdown. Even if the pod still runs, it can no longer write anything that its successor reads.
func (n *pass) releaseCutOff(c *plan.Change, pod *corev1.Pod, node *corev1.Node) {
	if !n.detachReleases(pod, node) {
		return
	}
	for _, name := range volumeutil.ClaimsOf(pod) {
		v := n.volumes.VolumeOf(name)
		if n.isAttached(v, node.Name) {
			return
		}
		c.IfUnchanged(v)
		c.IfAbsent(volumeutil.AttachmentKey(v.Spec.CSI.Driver, v.Spec.CSI.VolumeHandle, pod.Spec.NodeName))
	}
	c.Remove(pod)
	n.RecordEvent(c, pod, plan.Event{Source: evictionEventSource, Reason: "StorageCutOff",
		Message: "Removing the pod: all its volumes are detached from the unreachable node " + pod.Spec.NodeName})
	n.plan.Add(c)
}

// detachReleases reports whether the detach of a pod's volumes would prove that it writes no more.
func (n *pass) detachReleases(pod *corev1.Pod, node *corev1.Node) bool {
	claims := volumeutil.ClaimsOf(pod)
	if len(claims) == 0 || len(pod.Finalizers) > 0 || !WritesOnlyToClaims(pod) {
		return false
	}
	for _, name := range claims {
		v := n.volumes.VolumeOf(name)
		if v == nil || v.Spec.CSI == nil {
			return false
		}
		hasStopped := !podutil.HasRunningContainer(pod) && n.volumes.IsUnmounted(v, node)
		if !hasStopped && !n.volumes.DetachCutsOff(v) {
			return false
		}
	}
	return true
}

// writesElsewhere reports whether a volume without a claim may store writes outside of the pod's node.
func writesElsewhere(v corev1.Volume) bool {
	switch {
	case v.NFS != nil:
		return !v.NFS.ReadOnly
	case v.CSI != nil:
		return v.CSI.ReadOnly == nil || !*v.CSI.ReadOnly
	}
	return v.PersistentVolumeClaim == nil && v.Ephemeral == nil && v.EmptyDir == nil && v.HostPath == nil && v.Image == nil &&
		v.ConfigMap == nil && v.Secret == nil && v.DownwardAPI == nil && v.Projected == nil
}

// isAttached also counts an attachment whose detach has not finished.
func (n *pass) isAttached(v *corev1.PersistentVolume, node string) bool {
	attachments := slices.Concat(plan.Find[*storagev1.VolumeAttachment](n.World, index.OfCSIVolume(res.Attachments, index.CSIVolumeName(v))),
		plan.Find[*storagev1.VolumeAttachment](n.World, index.Uses(res.Attachments, plan.KeyOf(v))))
	return slices.ContainsFunc(attachments, func(a *storagev1.VolumeAttachment) bool { return a.Spec.NodeName == node })
}
