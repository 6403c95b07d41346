package persistentvolume

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// reportModification says who has to act on a bound claim's new size or attributes class.
func (s *pass) reportModification(p *plan.Plan, c *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) {
	waits := func(reason, verb string) {
		r := plan.Event{Source: eventSource, Reason: reason, Warning: v.Spec.CSI == nil,
			Message: fmt.Sprintf("waiting for an external controller to %s this PVC: volume %s has no CSI driver", verb, v.Name)}
		if v.Spec.CSI != nil {
			r.Message = fmt.Sprintf("waiting for an external controller to %s this PVC: the external-resizer of CSI driver %s", verb, v.Spec.CSI.Driver)
		}
		p.Add(s.ReportBlocked(c, r))
	}
	if c.Spec.Resources.Requests.Storage().Cmp(*v.Spec.Capacity.Storage()) > 0 && !replica.Is(v) {
		waits("ExternalExpanding", "expand")
	}
	if class := ptr.Deref(c.Spec.VolumeAttributesClassName, ""); class != "" && class != ptr.Deref(v.Spec.VolumeAttributesClassName, "") {
		waits("ExternalModifying", "modify")
	}
}

// releaseAttributesClass lets a deleted class go once no claim or volume names it.
func (s *pass) releaseAttributesClass(p *plan.Plan, class *storagev1.VolumeAttributesClass) {
	used := func(by string) bool { return s.Index().Count(index.Uses(by, plan.KeyOf(class)), 1) > 0 }
	if class.DeletionTimestamp != nil && plan.HasFinalizer(class, resource.FinalizerAttributesClassInUse) && !used(res.Claims) && !used(res.Volumes) {
		p.Add((&plan.Change{}).RemoveFinalizer(class, resource.FinalizerAttributesClassInUse))
	}
}
