package write

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/managedfields"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/fieldmanager"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// track records in metadata.managedFields that the client has changed old into obj. For a create,
// old is an empty object. A client that sends no managedFields keeps those of old. An explicit list
// replaces them, and one without content clears them.
//
// Call it after defaulting, and before admission and allocation. What the server adds must not
// become the client's, or a tool that takes over from that client would prune it.
func (w *write) track(obj, old runtime.Object) error {
	if w.applied {
		return nil // an apply has recorded itself
	}
	m, before := obj.(metav1.Object), old.(metav1.Object)
	sent, stored := m.GetManagedFields(), before.GetManagedFields()
	if w.isExempt(m, before) {
		m.SetManagedFields(stored)
		return nil
	}
	if sent != nil && !slices.ContainsFunc(sent, fieldmanager.HasContent) {
		sent = nil
		m.SetManagedFields(nil)
		if before.GetUID() != "" && w.info.Subresource == "" {
			return nil
		}
	}
	if len(sent) > 0 {
		if err := managedfields.ValidateManagedFields(sent); err != nil {
			return apierrors.NewBadRequest("metadata.managedFields cannot be read: " + err.Error())
		}
	}
	w.beginsTracking = fieldmanager.Untracked(before) && fieldmanager.Untracked(m)
	if err := fieldmanager.CheckSize(old, obj); err != nil {
		w.stopTracking(m, err)
		return nil
	}
	if err := w.recordOwner(obj, old); err != nil {
		// A conversion webhook is down, or a list item lacks its key. As in Kubernetes, the write goes on.
		if !w.beginsTracking {
			w.warn(fmt.Sprintf("this change of %s %s is not recorded in managedFields: %v", w.info.GVR.Resource, m.GetName(), err))
		}
		m.SetManagedFields(stored)
		return nil
	}
	if err := fieldmanager.CheckEntries(m); err != nil {
		w.stopTracking(m, err)
		return nil
	}
	w.stampEntries(m, slices.Concat(sent, stored))
	return nil
}

// recordOwner makes the client the owner of the fields in which obj differs from old.
func (w *write) recordOwner(obj, old runtime.Object) error {
	if old.(metav1.Object).GetName() == "" && w.info.Subresource == "" {
		return fieldmanager.Create(w.info.Kind, obj, w.options.Manager)
	}
	return fieldmanager.Update(w.info.Kind, w.info.Subresource, old, obj, w.options.Manager)
}

// isExempt reports whether a write is one of the frequent ones that no manifest competes with: an
// agent's, or one that would begin the tracking for a status or a controller's pod.
func (w *write) isExempt(obj, old metav1.Object) bool {
	if w.caller.Node != "" {
		return true
	}
	_, pod := old.(*corev1.Pod)
	frequent := w.info.Subresource == "status" || pod && metav1.GetControllerOfNoCopy(old) != nil
	return frequent && len(old.GetManagedFields()) == 0 && len(obj.GetManagedFields()) == 0
}

// stopTracking lets a write succeed without managedFields. No later apply prunes what it has written.
func (w *write) stopTracking(m metav1.Object, cause error) {
	if !w.beginsTracking {
		w.warn(fmt.Sprintf("field ownership (managedFields) of %s %s is no longer tracked: %v", w.info.GVR.Resource, m.GetName(), cause))
	}
	m.SetManagedFields(nil)
}

// stampEntries dates the entries that are not among the known ones. All plans of a write use one
// time, so that admission sees the same object and calls no webhook again.
func (w *write) stampEntries(m metav1.Object, known []metav1.ManagedFieldsEntry) {
	if w.trackedAt.IsZero() {
		w.trackedAt = w.h.now()
	}
	m.SetManagedFields(fieldmanager.WithClusterTime(m.GetManagedFields(), known, w.trackedAt))
}

// storeOp encodes obj. As in Kubernetes, an object that fits only without its managedFields loses them.
func (w *write) storeOp(obj runtime.Object, encode func(runtime.Object) (fsm.Op, error)) (fsm.Op, error) {
	op, err := encode(obj)
	if err != nil {
		return op, apierrors.NewInternalError(err)
	}
	err = w.checkSize(op)
	if m := obj.(metav1.Object); err != nil && !w.applied && w.caller.Node == "" && len(m.GetManagedFields()) > 0 {
		w.stopTracking(m, err)
		return w.storeOp(obj, encode)
	}
	return op, err
}

// keepManagedFields restores the stored managedFields if the write would only change their times, or
// only begin the tracking. It is then a no-op.
func (w *write) keepManagedFields(live *fsm.Object, obj runtime.Object) error {
	m := obj.(metav1.Object)
	if len(m.GetManagedFields()) == 0 {
		return nil
	}
	old, err := w.h.cfg.Decoder.Decode(live)
	if err != nil {
		return err
	}
	entries, before := m.GetManagedFields(), old.(metav1.Object).GetManagedFields()
	if reflect.DeepEqual(entries, before) || !w.beginsTracking && !fieldmanager.SameOwners(entries, before) {
		return nil
	}
	m.SetManagedFields(before)
	if data, err := resource.Encode(obj); err != nil || bytes.Equal(data, live.Data) {
		return err
	}
	m.SetManagedFields(entries)
	return nil
}
