package api

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/fsm"
)

func newAdmission(s *Server) *admission.Chain {
	return admission.New(admission.Config{Decoder: s.decoder, EvictionGrace: s.cfg.Write.EvictionGrace})
}

// admissionRequest describes a request to the admission chain. old is nil for a create, obj for a
// delete.
func admissionRequest(v *fsm.View, id Identity, info requestInfo, old, obj runtime.Object) admission.Request {
	r := admission.Request{
		View: v, User: user.DefaultInfo{Name: id.User, UID: id.UID, Groups: id.Groups, Extra: id.Extra}, Operation: admission.Update,
		Kind: info.Kind, Subresource: info.Subresource, Namespace: info.Namespace, Name: info.Name, Old: old, Object: obj,
	}
	if obj == nil {
		r.Operation = admission.Delete
	} else if m, ok := obj.(metav1.Object); ok && old == nil {
		r.Operation, r.Name = admission.Create, m.GetName()
	}
	return r
}

func (w *write) admissionRequest(v *fsm.View, old, obj runtime.Object) admission.Request {
	r := admissionRequest(v, w.caller, w.info, old, obj)
	r.Rand = &w.s.writes.random
	return r
}

// mutate runs mutating admission, which changes obj in place.
func (w *write) mutate(v *fsm.View, old, obj runtime.Object) error {
	r := w.admissionRequest(v, old, obj)
	defer w.noteAdmission(&r)
	if err := w.s.Admission.Mutate(w.ctx, &r); err != nil || obj == nil {
		return err
	}
	return w.fillNames(obj.(metav1.Object)) // it must still be the object that was authorized
}

// validate runs validating admission.
func (w *write) validate(v *fsm.View, old, obj runtime.Object) error {
	r := w.admissionRequest(v, old, obj)
	defer w.noteAdmission(&r)
	return w.s.Admission.Validate(w.ctx, &r)
}

// admit runs both, where nothing has to happen in between.
func (w *write) admit(v *fsm.View, old, obj runtime.Object) error {
	if err := w.mutate(v, old, obj); err != nil {
		return err
	}
	return w.validate(v, old, obj)
}

func (w *write) noteAdmission(r *admission.Request) {
	w.warn(r.Warnings...)
	w.annotations = merged(w.annotations, r.Annotations)
}

// chargeQuotas adds the quotas' new counts to a plan, or refuses what they do not allow.
func (w *write) chargeQuotas(v *fsm.View, p *plan, old, obj runtime.Object) error {
	if !w.info.Kind.Namespaced {
		return nil
	}
	quota, err := w.s.Admission.Quota(v, w.s.cfg.Index.Current, w.info.Namespace, w.s.now())
	if err == nil {
		err = quota.Charge(w.info.Kind, obj, old)
	}
	if err == nil {
		p.pre, p.ops, err = quota.Append(p.pre, p.ops)
	}
	return err
}
