package doctor

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/cmd/internal/finding"
)

// attachTimeout is after how long an attach or detach counts as stuck.
const attachTimeout = 2 * time.Minute

func (e *evidence) askAttachments(ctx context.Context, via *server) {
	err := via.api.RESTClient().Get().AbsPath("/apis/storage.k8s.io/v1/volumeattachments").Do(ctx).Into(&e.attachments)
	if !apierrors.IsNotFound(err) { // an older server has none
		e.attachmentsErr = err
	}
}

// allAttachments adds nothing for a cluster without attachments.
func (v *verdict) allAttachments() {
	if v.attachmentsErr != nil {
		v.unknown("cluster", v.attachmentsErr, "attachment")
		return
	}
	ready := map[string]bool{}
	for _, n := range v.nodes {
		ready[n.object.Name] = n.up()
	}
	healthy := 0
	for i := range v.attachments.Items {
		a := &v.attachments.Items[i]
		step, since, failure, pending := "attached to", a.CreationTimestamp, a.Status.AttachError, !a.Status.Attached
		if a.DeletionTimestamp != nil {
			step, since, failure, pending = "detached from", *a.DeletionTimestamp, a.Status.DetachError, true
		}
		volume := ptr.Deref(a.Spec.Source.PersistentVolumeName, a.Name)
		c, stuck := v.Check("attachment", "pv/"+volume), fmt.Sprintf("not %s node %s", step, a.Spec.NodeName)
		remedy := fmt.Sprintf("check the controller and external-attacher of CSI driver %s; sheepctl describe volumeattachment %s", a.Spec.Attacher, a.Name)
		switch waited := v.clusterTime().Sub(since.Time); {
		case pending && failure != nil:
			c.Add(finding.Failed, stuck+": "+failure.Message, remedy)
		case pending && waited > attachTimeout:
			c.Add(finding.Failed, fmt.Sprintf("%s after %v", stuck, waited.Round(time.Second)), remedy)
		case !pending && !ready[a.Spec.NodeName]:
			c.Add(finding.Warning, fmt.Sprintf("attached to node %s, which is not Ready", a.Spec.NodeName),
				fmt.Sprintf("bring the node back; or, if the machine is off: sheepctl taint node %s %s=nodeshutdown:NoExecute", a.Spec.NodeName, corev1.TaintNodeOutOfService))
		default:
			healthy++
		}
	}
	if healthy > 0 && healthy == len(v.attachments.Items) {
		v.Check("attachment", "cluster").OK(fmt.Sprintf("none of %d VolumeAttachments is stuck", healthy))
	}
}
