package attachdetach

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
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
		if lease.Duration <= 0 || lease.Duration > 24*time.Hour { // nodeutil.FenceTimeout must not overflow
			return nil
		}
	}
	return all[volume]
}

// nodeAccess is what lets a node mount a volume: a VolumeAttachment or a volumeutil.MountGrant.
type nodeAccess struct {
	node     string
	epoch    string // the restore epoch in which it was created
	granted  bool
	cutsOff  bool        // ending it makes the storage system reject the node's writes
	subject  plan.Object // of events
	storedIn plan.Object // the VolumeAttachment or PersistentVolume
	end      func(*plan.Change)
}

// accessBy describes an attachment.
//
// For a driver without ControllerPublishVolume, the external-attacher marks an attachment as
// attached and does nothing else. Only for other drivers does it add its finalizer, before it attaches.
func (v *csiVolume) accessBy(a *storagev1.VolumeAttachment) nodeAccess {
	return nodeAccess{node: a.Spec.NodeName, epoch: a.Annotations[wire.AnnotationRestoreEpoch], cutsOff: volumeutil.HeldByAttacher(a) || !a.Status.Attached,
		subject: v.subject(a), storedIn: a, end: func(c *plan.Change) { c.Delete(a, v.Now) }}
}

// writers sums up the pods that may still write to a volume on one node.
type writers struct {
	active   bool // one is not being deleted, so its agent may start it again
	unfenced bool
	lease    time.Duration // the longest
}

// writersOn combines the terminating pods with the agent's report, which also covers pods whose
// objects are gone. For a pod without running containers, the report alone decides: after a
// graceful shutdown the pod is Terminating, but its volume is unstaged.
func (v *csiVolume) writersOn(a nodeAccess) (w writers) {
	name := a.node
	node := v.Node(name)
	reliable := node != nil && nodefeature.OwnAgent(node) && volumeutil.IsCurrentEpoch(v.World, a.epoch)
	if reliable && a.granted { // older agents report no such volume, but remove a pod only after its unmount
		reliable = nodeutil.ReadyStatus(node) != corev1.ConditionTrue
	}
	for _, u := range v.usersOn[name] {
		if reliable && !podutil.HasRunningContainer(u.pod) {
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
	for pod := range v.Index().Find(index.ClaimingOn(name)) { // its claim may have been removed by force
		_, listed := leases[pod.UID]
		if listed && !pod.Deleting {
			w.active = true
		}
	}
	return w
}

// detach ends an access that no pod needs, or returns why that is not safe yet.
//
// The command requires the Node's revision. An agent reports a new user of the volume before it
// reads the attachment, so either this command fails or the agent sees the deletion. Fenced pods
// that it has reported before cannot start again, for the reason given at nodelifecycle.pass.releaseFenced.
//
// Invariant: a volume leaves a node only on evidence that the node cannot write to it, because two mounts
// can corrupt a file system. Either the node reports it unmounted; or its pods' fencing leases have
// expired and the driver can cut it off; or the Node was marked out of service or deleted. Silence alone
// is no evidence: a partitioned node may still reach its disks.
func (v *csiVolume) detach(a nodeAccess) string {
	name := a.node
	node, w := v.Node(name), v.writersOn(a)
	off, idle := node == nil || nodeutil.OutOfService(node), w == writers{}
	switch {
	case w.active:
		return usedOn(name)
	case node == nil && v.outlivesNode(a) && !a.declaredOff():
		return fmt.Sprintf("the deleted node %s may still have it mounted, and CSI driver %s cannot cut off a node. It moves when that machine has joined again and unmounted it. If that machine is off, run: %s",
			name, v.driver, v.releaseCommand(name))
	case off && v.sharedWithOriginal(): // a restored cluster may hear none of its original's nodes
		v.plan.RequeueAfter(v.Config.ReplicationPeriod)
		return awaitsConfirmation
	case off:
	case !volumeutil.IsCurrentEpoch(v.World, a.epoch) && !volumeutil.IsConfirmed(v.World, node):
		return fmt.Sprintf("it is attached to node %s, which may run pods that the restored cluster does not know. Run sheepctl cluster confirm-restore", name)
	case idle:
	case nodeutil.ReadyStatus(node) != corev1.ConditionUnknown && wire.VerdictOf(node) != wire.Lost:
		return fmt.Sprintf("node %s has not unmounted it yet. If this lasts, check the terminating pods and the CSI driver on that node", name)
	case w.unfenced:
		return fmt.Sprintf("it is attached to the unreachable node %s, where a pod without fencing may still write to it. If that machine is off, run: %s", name, nodeutil.OutOfServiceCommand(name))
	case !a.cutsOff: // fencing kills processes, but leaves the file system mounted
		return fmt.Sprintf("the unreachable node %s may still have it mounted, and CSI driver %s cannot cut off a node, so fencing is not enough. It moves when that node has unmounted it. If that machine is off, run: %s",
			name, v.driver, nodeutil.OutOfServiceCommand(name))
	}
	if (w.lease > 0 || node == nil) && !v.haveAges() {
		return ""
	}
	if left := nodeutil.FenceTimeout(w.lease) - v.HeartbeatAge(name); w.lease > 0 && left > 0 {
		v.plan.RequeueAfter(left)
		return fmt.Sprintf("it is attached to the lost node %s, and moves when the fencing lease of %v has expired there", name, w.lease)
	}
	c := &plan.Change{}
	if node != nil {
		c.IfUnchanged(node)
	} else if age, known := v.Ages[name]; known && age < v.Config.NodeMonitorGrace {
		v.plan.RequeueAfter(v.Config.NodeMonitorGrace - age)
		return fmt.Sprintf("it is attached to the deleted node %s, and moves when that machine has sent no heartbeat for %v", name, v.Config.NodeMonitorGrace)
	} else {
		c.IfAbsent(fsm.Key{Resource: res.Nodes, Name: name})
	}
	a.end(c)
	if node == nil || !idle {
		v.reportForcedDetach(c, a, off)
	}
	v.plan.Add(c)
	return ""
}

// haveAges reports whether this pass knows the heartbeat ages, and requests them for the next
// pass over the volume.
func (v *csiVolume) haveAges() bool {
	if v.needAges[v.plan.Current[0]] = true; v.Ages == nil {
		v.plan.RequeueAfter(plan.ConflictWait)
	}
	return v.Ages != nil
}

// gather collects heartbeat ages only for keys that have requested them. That spares
// ordinary passes the round trip to a quorum.
func (st *controller) gather(ctx context.Context, w *plan.World) {
	before := len(st.needAges)
	for _, key := range w.Scope {
		delete(st.needAges, key)
	}
	if len(st.needAges) < before {
		st.gatherAges(ctx, w)
	}
}

// RemainingNode returns a node that may still have a CSI volume attached or staged, or "". It also
// returns the command that releases the volume if that machine is off.
func RemainingNode(s *volumeutil.Cache, name string) (node, command string) {
	v := newCSIVolume(s, name)
	if node = v.remainingNode(); node == "" {
		return "", ""
	}
	return node, v.releaseCommand(node)
}

// remainingNode returns a node that may still have the volume attached or staged, or "". The last
// report of an unreachable node does not count once the volume was detached from it.
func (v *csiVolume) remainingNode() string {
	if len(v.attachments) > 0 {
		return v.attachments[0].Spec.NodeName
	}
	if len(v.grants) > 0 {
		return v.grants[0].Node()
	}
	for _, node := range plan.Find[*corev1.Node](v.World, index.OfCSIVolume(res.Nodes, v.name)) {
		if !nodeutil.OutOfService(node) && (nodeutil.ReadyStatus(node) != corev1.ConditionUnknown || !v.attachRequired()) {
			return node.Name
		}
	}
	return ""
}
