package controllers

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/nodefeature"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// fencedUsers returns the leases of a volume's users by pod UID; none unless all are fenced.
// The agent updates them before it gives the volume to a pod.
func fencedUsers(node *corev1.Node, volume string) map[string]metav1.Duration {
	var all map[string]map[string]metav1.Duration
	if json.Unmarshal([]byte(node.Annotations[resource.AnnotationFencedVolumes]), &all) != nil {
		return nil // no evidence
	}
	for _, lease := range all[volume] {
		if lease.Duration <= 0 || lease.Duration > 24*time.Hour { // silenceFor must not overflow
			return nil
		}
	}
	return all[volume]
}

// nodeAccess is what lets a node mount a volume: a VolumeAttachment or a mountGrant.
type nodeAccess struct {
	node    string
	epoch   string // the restore epoch in which it was created
	granted bool
	cutsOff bool   // ending it makes the storage system refuse the node's writes
	subject object // of events
	holder  object // in which it is stored
	end     func(*change)
}

// accessBy describes an attachment.
//
// For a driver without ControllerPublishVolume, the external-attacher marks an attachment as
// attached and does nothing else. Only for other drivers does it add its finalizer, before it attaches.
func (v *csiVolume) accessBy(a *storagev1.VolumeAttachment) nodeAccess {
	held := slices.ContainsFunc(a.Finalizers, func(f string) bool { return strings.HasPrefix(f, "external-attacher/") })
	return nodeAccess{node: a.Spec.NodeName, epoch: a.Annotations[wire.AnnotationRestoreEpoch], cutsOff: held || !a.Status.Attached,
		subject: v.subject(a), holder: a, end: func(c *change) { c.delete(a, v.now) }}
}

// writers sums up the pods that may still write to a volume on one node.
type writers struct {
	active   bool // one is not being deleted, so its agent may start it again
	unfenced bool
	lease    time.Duration // the longest
}

// writersOn combines the terminating pods with the agent's report, which also covers pods whose
// objects are gone. For a pod without running containers, the report alone decides: after a
// graceful shutdown the pod stays Terminating, but its volume is unstaged.
func (v *csiVolume) writersOn(a nodeAccess) (w writers) {
	name := a.node
	node := v.node(name)
	reliable := node != nil && nodefeature.OwnAgent(node) && v.isCurrentEpoch(a.epoch)
	if reliable && a.granted { // older agents report no such volume, but remove a pod only after its unmount
		reliable = nodeReady(node) != corev1.ConditionTrue
	}
	for _, u := range v.usersOn[name] {
		if reliable && !hasRunningContainer(u.pod) {
			continue
		}
		if ptr.Deref(u.pod.DeletionGracePeriodSeconds, 0) > 0 { // else only a finalizer keeps it
			lease := resource.FenceAfter(u.pod)
			w.lease, w.unfenced = max(w.lease, lease), w.unfenced || lease == 0
		}
	}
	if node == nil || !slices.Contains(node.Status.VolumesInUse, corev1.UniqueVolumeName(v.name)) {
		return w
	}
	leases := fencedUsers(node, v.name)
	w.unfenced = w.unfenced || len(leases) == 0
	for _, lease := range leases {
		w.lease = max(w.lease, lease.Duration)
	}
	for pod := range v.index().Find(index.ClaimingOn(name)) { // its claim may have been removed by force
		_, listed := leases[pod.UID]
		w.active = w.active || listed && !pod.Deleting
	}
	return w
}

func hasRunningContainer(pod *corev1.Pod) bool {
	all := slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses, pod.Status.EphemeralContainerStatuses)
	return slices.ContainsFunc(all, func(s corev1.ContainerStatus) bool { return s.State.Running != nil })
}

// withdraw ends an access that no pod needs, or returns why that is not safe yet.
//
// The command requires the Node's revision. An agent reports a new user of the volume before it
// reads the attachment, so either this command fails or the agent sees the deletion. Fenced pods
// that it has reported before cannot start again, for the reason given at nodeWork.release.
func (v *csiVolume) withdraw(a nodeAccess) string {
	name := a.node
	node, w := v.node(name), v.writersOn(a)
	off, idle := node == nil || outOfService(node), w == writers{}
	switch {
	case w.active:
		return usedOn(name)
	case node == nil && v.outlivesNode(a) && !a.declaredOff():
		return fmt.Sprintf("the deleted node %s may still have it mounted, and CSI driver %s cannot cut off a node. It moves when that machine has joined again and unmounted it. If that machine is off, run: %s",
			name, v.driver, v.releaseCommand(name))
	case off:
	case !v.isCurrentEpoch(a.epoch) && !v.confirmed(node):
		return fmt.Sprintf("it is attached to node %s, which may run pods that the restored cluster does not know. Run sheepctl cluster confirm-restore", name)
	case idle:
	case nodeReady(node) != corev1.ConditionUnknown:
		return fmt.Sprintf("node %s has not unmounted it yet. If this lasts, check the terminating pods and the CSI driver on that node", name)
	case w.unfenced:
		return fmt.Sprintf("it is attached to the unreachable node %s, where a pod without fencing may still write to it. If that machine is off, run: %s", name, outOfServiceCommand(name))
	case !a.cutsOff: // fencing kills processes, but leaves the file system mounted
		return fmt.Sprintf("the unreachable node %s may still have it mounted, and CSI driver %s cannot cut off a node, so fencing is not enough. It moves when that node has unmounted it. If that machine is off, run: %s",
			name, v.driver, outOfServiceCommand(name))
	}
	if (w.lease > 0 || node == nil) && !v.haveAges() {
		return ""
	}
	if left := silenceFor(w.lease) - v.heard(name); w.lease > 0 && left > 0 {
		v.plan.again(left)
		return fmt.Sprintf("it is attached to the lost node %s, and moves when the fencing lease of %v has expired there", name, w.lease)
	}
	c := &change{}
	if node != nil {
		c.same(node)
	} else if age, known := v.ages[name]; known && age < v.config.NodeMonitorGrace {
		v.plan.again(v.config.NodeMonitorGrace - age)
		return fmt.Sprintf("it is attached to the deleted node %s, and moves when that machine has sent no heartbeat for %v", name, v.config.NodeMonitorGrace)
	} else {
		c.absent(fsm.Key{Resource: resNodes, Name: name})
	}
	if a.end(c); node == nil || !idle {
		v.reportForcedDetach(c, a, off)
	}
	v.plan.add(c)
	return ""
}

func outOfServiceCommand(node string) string {
	return fmt.Sprintf("sheepctl taint node %s %s=nodeshutdown:NoExecute", node, corev1.TaintNodeOutOfService)
}

// confirmed reports whether an object is known not to be an outdated one from a backup.
func (w *world) confirmed(obj metav1.Object) bool {
	return w.isCurrentEpoch(obj.GetAnnotations()[wire.AnnotationRestoreEpoch])
}

func (w *world) isCurrentEpoch(epoch string) bool {
	return w.view.Epoch() == 0 || epoch == strconv.FormatUint(w.view.Epoch(), 10)
}

// haveAges reports whether this pass knows the heartbeat ages, and requests them for the next
// pass over the volume.
func (v *csiVolume) haveAges() bool {
	if v.needAges[v.plan.current[0]] = true; v.ages == nil {
		v.plan.again(conflictWait)
	}
	return v.ages != nil
}

// gather collects heartbeat ages only for keys that have requested them. That spares
// ordinary passes the round trip to a quorum.
func (st *attachState) gather(ctx context.Context, w *world) {
	before := len(st.needAges)
	for _, key := range w.scope {
		delete(st.needAges, key)
	}
	if len(st.needAges) < before {
		st.gatherAges(ctx, w)
	}
}
