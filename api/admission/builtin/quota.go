package builtin

import (
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// annotationChargedAt changes a quota whose counts stay the same, as when a pod replaces a deleted one. An update to
// equal bytes takes no revision, so a count from before the charge could still be written, and free that pod's share.
const annotationChargedAt = "shepherd.io/charged-at-version"

// Quota is the last step of the chain: what one command takes from the ResourceQuotas of one
// namespace. It is used by one goroutine.
type Quota struct {
	view    *fsm.View
	charges *resource.Charges
}

// Quota starts with nothing charged. newest returns an index that is at least as new as the view.
func (s *Steps) Quota(v *fsm.View, newest func() *index.Snapshot, namespace string, now time.Time) (Quota, error) {
	charges, err := resource.NewCharges(s.Decoder, v, namespace, now)
	if err != nil {
		return Quota{}, apierrors.NewInternalError(err)
	}
	charges.RecountWith(func(q *corev1.ResourceQuota, now time.Time) *corev1.ResourceQuota { return newest().CountQuota(q, now) })
	return Quota{v, charges}, nil
}

// Clone returns a copy that is charged independently.
func (q Quota) Clone() Quota { return Quota{q.view, q.charges.Clone()} }

// Charged grows whenever an object takes something from a quota.
func (q Quota) Charged() int { return q.charges.Charged() }

// Charge counts obj in place of old, which is nil for a create. After an error, which is an API
// status, nothing is charged for it.
func (q Quota) Charge(kind *resource.Kind, obj, old runtime.Object) error {
	switch err := q.charges.Add(obj, old); {
	case errors.Is(err, resource.ErrQuota):
		return forbidden(kind, obj, err)
	case err != nil:
		return apierrors.NewInternalError(err)
	}
	return nil
}

// Append adds the quotas' new counts to a command, on the condition that nobody has changed them.
func (q Quota) Append(pre []fsm.Precondition, ops []fsm.Op) (_ []fsm.Precondition, _ []fsm.Op, err error) {
	q.charges.Each(func(before, after *corev1.ResourceQuota) {
		if apiequality.Semantic.DeepEqual(before.Status, after.Status) {
			metav1.SetMetaDataAnnotation(&after.ObjectMeta, annotationChargedAt, before.ResourceVersion)
		}
		op, failed := resource.UpdateOp(after)
		if failed != nil {
			err = apierrors.NewInternalError(failed)
			return
		}
		pre = append(pre, fsm.Precondition{Key: op.Key, UID: op.UID, Revision: q.view.Get(op.Key).Modified})
		ops = append(ops, op)
	})
	return pre, ops, err
}
