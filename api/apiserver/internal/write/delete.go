package write

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/apistatus"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// deleteAction removes an object, or marks it as being deleted while a grace
// period, finalizers or a namespace's content hold it.
type deleteAction struct {
	parsed bool
	opts   *metav1.DeleteOptions
	err    error
}

func (a *deleteAction) decide(w *write, v *fsm.View) (*plan, error) {
	if !a.parsed {
		a.parsed = true
		a.opts, a.err = w.deleteOptions()
	}
	if a.err != nil {
		return nil, a.err
	}
	w.options.DryRun = w.options.DryRun || request.IsDryRun(a.opts.DryRun)
	return w.remove(v, a.opts, nil)
}

func (a *deleteAction) result(w *write, o outcome) (int, runtime.Object, error) {
	if !o.gone {
		return w.objectResult(o)
	}
	if !slices.Contains(returnedWhenDeleted, w.info.Kind.GroupResource()) {
		return http.StatusOK, deletedStatus(w.info, o.objects[0]), nil
	}
	_, obj, err := w.objectResult(o)
	if pod, ok := obj.(*corev1.Pod); ok {
		resource.SetDeleted(pod, w.h.now(), 0)
	}
	return http.StatusOK, obj, err
}

// returnedWhenDeleted are the resources for which Kubernetes responds with the deleted object
// instead of a Status. Generated clients decode it as such.
var returnedWhenDeleted = []string{
	"namespaces", "persistentvolumeclaims", "persistentvolumes", "pods", "podtemplates", "resourcequotas", "serviceaccounts", "services",
	"csidrivers.storage.k8s.io", "csinodes.storage.k8s.io", "storageclasses.storage.k8s.io", "volumeattachments.storage.k8s.io",
	"volumeattributesclasses.storage.k8s.io",
}

// deletedStatus is the response when the object is gone. Clients that wait for the end of this very
// object read the UID, and caches wait for the resourceVersion.
func deletedStatus(info request.Info, o *fsm.Object) *metav1.Status {
	status := &metav1.Status{
		ListMeta: metav1.ListMeta{ResourceVersion: strconv.FormatUint(o.Modified, 10)},
		Status:   metav1.StatusSuccess,
		Details: &metav1.StatusDetails{
			Name: o.Key.Name, Group: info.GVR.Group, Kind: info.GVR.Resource, UID: types.UID(o.UID),
		},
	}
	status.SetGroupVersionKind(apistatus.GVK)
	return status
}

// deleteOptions reads the options of the query and, over them, of the body.
func (w *write) deleteOptions() (*metav1.DeleteOptions, error) {
	opts, err := request.QueryDeleteOptions(w.info.Query)
	if err != nil {
		return nil, err
	}
	if err := codec.DecodeDeleteOptions(w.header("Content-Type"), w.req.Body, opts); err != nil {
		return nil, err
	}
	return opts, request.CheckDeleteOptions(opts)
}

// remove plans the deletion of the object that the route names. mark, if set, records the reason in
// the object.
func (w *write) remove(v *fsm.View, opts *metav1.DeleteOptions, mark func(runtime.Object)) (*plan, error) {
	if w.info.Kind.GroupResource() == "namespaces" && slices.Contains(resource.SystemNamespaces(), w.info.Name) {
		return nil, apierrors.NewForbidden(w.info.GroupResource(), w.info.Name, fmt.Errorf("this namespace may not be deleted"))
	}
	live, old, err := w.liveObject(v)
	if err != nil {
		return nil, err
	}
	if err := w.checkDeletePreconditions(live, opts.Preconditions); err != nil {
		return nil, err
	}
	if w.info.Subresource == "" { // an eviction is admitted as the creation of an Eviction
		w.deleting = opts
		if err := w.admit(v, old, nil); err != nil {
			return nil, err
		}
	}
	obj := old.DeepCopyObject()
	m, err := meta.Accessor(obj)
	if err != nil {
		return nil, apierrors.NewInternalError(err)
	}
	m.SetFinalizers(finalizersFor(m.GetFinalizers(), w.propagationPolicy(m, opts)))
	var grace int64
	if w.info.Kind.GracePeriod != nil {
		grace = w.info.Kind.GracePeriod(old, opts.GracePeriodSeconds)
		// Once the deletion has begun, only a number that was asked for
		// shortens it.
		if running := m.GetDeletionGracePeriodSeconds(); running != nil && m.GetDeletionTimestamp() != nil && opts.GracePeriodSeconds == nil {
			grace = *running
		}
	}
	if mark != nil {
		mark(obj)
	}
	resource.SetDeleted(m, w.h.now(), grace)
	switch o := obj.(type) {
	case *corev1.Namespace:
		o.Status.Phase = corev1.NamespaceTerminating
	case *corev1.Node:
		if len(o.Finalizers) > 0 {
			w.warn(fmt.Sprintf("node %s keeps its credentials until its finalizers are removed: %s", o.Name, strings.Join(o.Finalizers, ", ")))
		}
	case *corev1.Pod:
		if w.info.Subresource == "eviction" { // a pod failure policy can match this condition
			resource.SetPodCondition(o, corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue,
				LastTransitionTime: metav1.NewTime(w.h.now().UTC().Truncate(time.Second)), Reason: "EvictionByEvictionAPI", Message: "Eviction API: evicting"})
		}
		if forced := opts.GracePeriodSeconds != nil && *opts.GracePeriodSeconds == 0; forced && w.caller.Node == "" && o.Spec.NodeName != "" && resource.FenceAfter(o) > 0 {
			w.warn(fmt.Sprintf("pod %s is fenced, but was force deleted: it may still be running on node %s when its replacement starts", o.Name, o.Spec.NodeName))
		}
	}
	if errs := w.checkFinalizers(m); len(errs) > 0 {
		return nil, w.invalid(w.info.Name, errs)
	}
	return w.commit(v, live, obj, nil)
}

// checkFinalizers finds deletion policies that exclude one another.
func (w *write) checkFinalizers(m metav1.Object) field.ErrorList {
	finalizers := m.GetFinalizers()
	if slices.Contains(finalizers, metav1.FinalizerOrphanDependents) && slices.Contains(finalizers, metav1.FinalizerDeleteDependents) {
		return field.ErrorList{field.Invalid(field.NewPath("metadata", "finalizers"), finalizers, "orphan and foregroundDeletion cannot be both set")}
	}
	return nil
}

func (w *write) checkDeletePreconditions(live *fsm.Object, pre *metav1.Preconditions) error {
	if pre == nil {
		return nil
	}
	if pre.UID != nil && string(*pre.UID) != live.UID {
		return apierrors.NewConflict(w.info.GroupResource(), w.info.Name,
			fmt.Errorf("Precondition failed: UID in precondition: %v, UID in object meta: %v", *pre.UID, live.UID))
	}
	if version := resource.FormatRevision(live.Modified); pre.ResourceVersion != nil && *pre.ResourceVersion != version {
		return apierrors.NewConflict(w.info.GroupResource(), w.info.Name,
			fmt.Errorf("Precondition failed: ResourceVersion in precondition: %v, ResourceVersion in object meta: %v", *pre.ResourceVersion, version))
	}
	return nil
}

// propagationPolicy returns the client's policy, or else the kind's default.
func (w *write) propagationPolicy(m metav1.Object, opts *metav1.DeleteOptions) *metav1.DeletionPropagation {
	if opts.PropagationPolicy != nil || !w.info.Kind.OrphansByDefault || m.GetDeletionTimestamp() != nil {
		return opts.PropagationPolicy
	}
	w.warn(fmt.Sprintf("child pods are preserved by default when %s are deleted; set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning", w.info.Kind.Resource))
	return ptr.To(metav1.DeletePropagationOrphan)
}

// finalizersFor returns the finalizers of an object whose deletion is asked for
// with that policy: the garbage collector acts on them. Without a policy, those
// of an earlier deletion stay.
func finalizersFor(old []string, policy *metav1.DeletionPropagation) []string {
	if policy == nil {
		return old
	}
	kept := slices.DeleteFunc(slices.Clone(old), func(f string) bool {
		return f == metav1.FinalizerOrphanDependents || f == metav1.FinalizerDeleteDependents
	})
	switch *policy {
	case metav1.DeletePropagationForeground:
		kept = append(kept, metav1.FinalizerDeleteDependents)
	case metav1.DeletePropagationOrphan:
		kept = append(kept, metav1.FinalizerOrphanDependents)
	}
	if len(kept) == 0 {
		return nil
	}
	return kept
}

// removal plans the deletion of a stored object, with its reservations and a Service's Endpoints.
func (w *write) removal(v *fsm.View, live *fsm.Object) (*plan, error) {
	obj, err := w.h.cfg.Decoder.Decode(live)
	if err != nil {
		return nil, apierrors.NewInternalError(err)
	}
	endpoints, err := resource.DeleteEndpointsWith(w.h.cfg.Decoder, v, live.Key, w.h.now())
	if err != nil {
		return nil, apierrors.NewInternalError(err)
	}
	p := &plan{live: live, pre: []fsm.Precondition{unchanged(live)}, ops: []fsm.Op{resource.DeleteOp(live)}}
	p.ops = append(p.ops, releaseOps(v, resource.Reservations(obj), live.UID)...)
	p.pre, p.ops = append(p.pre, endpoints.Pre...), append(p.ops, endpoints.Ops...)
	return p, nil
}
