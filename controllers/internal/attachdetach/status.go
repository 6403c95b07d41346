package attachdetach

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	eventSource = "attachdetach-controller"
	// attacherTimeout is after how long an attacher that reports nothing gets a warning.
	attacherTimeout = 30 * time.Second
)

// usedOn names no pod: it may be in another namespace.
func usedOn(node string) string {
	return fmt.Sprintf("it is already used by a pod on node %s, and allows only one node. Run the pods on one node, or give a Deployment the strategy Recreate", node)
}

// warnUsers tells the pods on a node why they wait for the volume.
func (v *csiVolume) warnUsers(node, what, why string) {
	for _, u := range v.activeOn(node) {
		v.plan.Add(v.WarnBlocked(u.pod, plan.Event{Source: eventSource, Reason: "FailedAttachVolume", Message: fmt.Sprintf("%s for volume %q: %s", what, u.source.Name, why)}))
	}
}

// attacherProblem describes an operation that has failed or takes too long, or returns "".
func (v *csiVolume) attacherProblem(began time.Time, failure *storagev1.VolumeError) string {
	if failure != nil {
		return fmt.Sprintf("%s. It is retried; see the logs of the controller of CSI driver %s", failure.Message, v.driver)
	}
	if left := attacherTimeout - v.Elapsed(began); left > 0 {
		v.plan.RequeueAfter(left)
		return ""
	}
	return fmt.Sprintf("CSI driver %s has not responded in %v. Check that its controller and external-attacher run on a ready node", v.driver, attacherTimeout)
}

func (v *csiVolume) reportAttach(a *storagev1.VolumeAttachment) {
	if a.Status.Attached {
		return
	}
	if why := v.attacherProblem(a.CreationTimestamp.Time, a.Status.AttachError); why != "" {
		if v.CsiDriver(v.driver) == nil && len(a.Finalizers) == 0 {
			why += ". A driver without an attacher needs a CSIDriver object with attachRequired: false"
		}
		v.warnUsers(a.Spec.NodeName, "AttachVolume.Attach failed", why)
	}
}

// reportDetach returns the problem of an attachment that is being deleted, or "".
func (v *csiVolume) reportDetach(a *storagev1.VolumeAttachment) string {
	why := v.attacherProblem(a.DeletionTimestamp.Time, a.Status.DetachError)
	if why != "" {
		why = fmt.Sprintf("cannot detach it from node %s: %s", a.Spec.NodeName, why)
		v.plan.Add(v.WarnBlocked(v.subject(a), plan.Event{Source: eventSource, Reason: "FailedDetachVolume", Message: why}))
		v.warnUsers(a.Spec.NodeName, "AttachVolume.Attach failed", why)
	}
	return why
}

func (v *csiVolume) reportForcedDetach(c *plan.Change, a nodeAccess, off bool) {
	why := "the fencing leases of its pods have expired"
	if off {
		why = "the node is out of service or deleted"
	}
	v.RecordEvent(c, a.subject, plan.Event{Source: eventSource, Reason: "ForcedDetach", Message: fmt.Sprintf("Detaching the volume from node %s without an unmount: %s", a.node, why)})
}

// subject is the object for events about an attachment: its PersistentVolume, which lasts longer.
func (v *csiVolume) subject(a *storagev1.VolumeAttachment) plan.Object {
	if source := v.Volume(ptr.Deref(a.Spec.Source.PersistentVolumeName, "")); source != nil {
		return source
	}
	return a
}

// syncVolumesAttached updates the CSI volumes in a Node's status.volumesAttached.
func syncVolumesAttached(s *volumeutil.Cache, p *plan.Plan, key fsm.Key) {
	attachments := plan.Find[*storagev1.VolumeAttachment](s.World, index.Uses(res.Attachments, key))
	if len(attachments) == 0 && !s.Index().Has(key, index.NodesWithAttachments) || s.Node(key.Name) == nil {
		return
	}
	node := s.Node(key.Name)
	listed := slices.DeleteFunc(slices.Clone(node.Status.VolumesAttached), func(v corev1.AttachedVolume) bool { return strings.HasPrefix(string(v.Name), csiPrefix) })
	var events []*plan.Change
	for _, a := range attachments {
		entry := corev1.AttachedVolume{Name: corev1.UniqueVolumeName(volumeutil.AttachedVolume(s.World, a))}
		if !a.Status.Attached || a.DeletionTimestamp != nil || entry.Name == "" || slices.Contains(listed, entry) {
			continue
		}
		if listed = append(listed, entry); slices.Contains(node.Status.VolumesAttached, entry) {
			continue
		}
		for _, u := range newCSIVolume(s, string(entry.Name)).activeOn(node.Name) {
			c := &plan.Change{}
			s.RecordEvent(c, u.pod, plan.Event{Source: eventSource, Reason: "SuccessfulAttachVolume", Message: fmt.Sprintf("AttachVolume.Attach succeeded for volume %q", u.source.Name)})
			events = append(events, c)
		}
	}
	slices.SortStableFunc(listed, func(a, b corev1.AttachedVolume) int { return cmp.Compare(a.Name, b.Name) })
	if !slices.Equal(listed, node.Status.VolumesAttached) {
		updated := node.DeepCopy()
		updated.Status.VolumesAttached = listed
		p.Add(append([]*plan.Change{(&plan.Change{}).Update(node, updated)}, events...)...)
	}
}
