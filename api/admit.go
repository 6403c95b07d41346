package api

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/fsm"
)

func newAdmission(s *Server) *admission.Chain {
	authorize := func(_ context.Context, a authorizer.Attributes) (authorizer.Decision, string, error) {
		id := Identity{User: a.GetUser().GetName(), Groups: a.GetUser().GetGroups()}
		if node, ok := strings.CutPrefix(id.User, "system:node:"); ok && slices.Contains(id.Groups, user.NodesGroup) {
			id.Node = node
		}
		err := s.authz.authorize(s.cfg.Store.View(), id, requestInfo{
			Verb: a.GetVerb(), Path: a.GetPath(), Namespace: a.GetNamespace(), Name: a.GetName(), Subresource: a.GetSubresource(),
			GVR: schema.GroupVersionResource{Group: a.GetAPIGroup(), Version: a.GetAPIVersion(), Resource: a.GetResource()},
		})
		switch {
		case err == nil:
			return authorizer.DecisionAllow, "", nil
		case apierrors.IsForbidden(err):
			return authorizer.DecisionNoOpinion, err.Error(), nil
		}
		return authorizer.DecisionNoOpinion, "", err
	}
	return admission.New(admission.Config{
		Decoder: s.decoder, EvictionGrace: s.cfg.Write.EvictionGrace,
		Store: s.cfg.Store, Dial: s.tunnel.DialContext, Services: s.tunnel, Authorizer: authorizer.AuthorizerFunc(authorize), FieldTypes: fieldTypes,
		MaxWaiting: s.cfg.Write.MaxAtOnce * 3 / 4, // even if one server has forwarded them all, it has slots left
	})
}

// admissionRequest describes a request to the admission chain. old is nil for a create, obj for a
// delete.
func admissionRequest(v *fsm.View, id Identity, info requestInfo, old, obj runtime.Object) admission.Request {
	r := admission.Request{
		View: v, User: user.DefaultInfo{Name: id.User, UID: id.UID, Groups: id.Groups, Extra: id.Extra}, Operation: admission.Update,
		Kind: info.Kind, Subresource: info.Subresource, Namespace: info.Namespace, Name: info.Name, Old: old, Object: obj, Query: info.Query,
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
	r.Rand, r.DryRun, r.DeleteOptions, r.Memo, r.Waiter = w.s.cfg.Rand, w.options.dryRun, w.deleting, &w.memo, w
	return r
}

// BeforeWait gives up what other writes may be waiting for.
func (w *write) BeforeWait() {
	w.waited = true
	w.turn.release()
	w.queue.release()
}

// holding releases a concurrency slot; it is nil while none is held.
type holding func()

func (h *holding) release() {
	if end := *h; end != nil {
		*h = nil
		end()
	}
}

// addNotes puts warnings, and annotations for the receiving server's audit log, into a response.
func addNotes(header http.Header, warnings []string, annotations map[string]string) {
	addWarnings(header, warnings)
	if violations := annotations[admission.AnnotationViolations]; violations != "" && len(annotations) == 1 {
		header.Set(headerViolations, violations) // older servers know only this header
	} else if len(annotations) > 0 {
		text, _ := json.Marshal(annotations) // strings always encode
		header.Set(headerAnnotations, string(text))
	}
}

// mutate runs mutating admission, which changes obj in place.
func (w *write) mutate(v *fsm.View, old, obj runtime.Object) error {
	r := w.admissionRequest(v, old, obj)
	defer w.noteAdmission(&r)
	if err := w.s.cfg.Admission.Mutate(w.ctx, &r); err != nil || !r.Mutated {
		return err
	}
	return w.fillNames(obj.(metav1.Object)) // it must still be the object that was authorized
}

// validate runs validating admission.
func (w *write) validate(v *fsm.View, old, obj runtime.Object) error {
	r := w.admissionRequest(v, old, obj)
	defer w.noteAdmission(&r)
	return w.s.cfg.Admission.Validate(w.ctx, &r)
}

// admit runs both, where nothing has to happen in between.
func (w *write) admit(v *fsm.View, old, obj runtime.Object) error {
	if err := w.mutate(v, old, obj); err != nil {
		return err
	}
	return w.validate(v, old, obj)
}

func (w *write) noteAdmission(r *admission.Request) {
	before := len(w.warnings)
	w.warn(r.Warnings...)
	w.admissionWarnings = append(w.admissionWarnings, w.warnings[before:]...)
	w.annotations = merged(w.annotations, r.Annotations)
}

// chargeQuotas adds the quotas' new counts to a plan, or refuses what they do not allow.
func (w *write) chargeQuotas(v *fsm.View, p *plan, old, obj runtime.Object) error {
	if !w.info.Kind.Namespaced {
		return nil
	}
	quota, err := w.s.cfg.Admission.Quota(v, w.s.cfg.Index.Current, w.info.Namespace, w.s.now())
	if err == nil {
		err = quota.Charge(w.info.Kind, obj, old)
	}
	if err == nil {
		p.pre, p.ops, err = quota.Append(p.pre, p.ops)
	}
	return err
}

// headerAnnotations carries admission's audit annotations from the leader, as a JSON object.
const headerAnnotations = "Shepherd-Audit-Annotations"

// takeAnnotations moves them from the leader's response to the audit log.
func takeAnnotations(w http.ResponseWriter, header http.Header) {
	text := header.Get(headerAnnotations)
	if text == "" {
		return
	}
	header.Del(headerAnnotations)
	if rec, ok := w.(*recorder); ok {
		_ = json.Unmarshal([]byte(text), &rec.notes) // addNotes has encoded them
	}
}
