package write

import (
	"bytes"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/managedfields"

	"github.com/shepherd-project/shepherd/api/internal/fieldmanager"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// Who owns which field is in metadata.managedFields. Recording it takes most of a write's CPU time, so
// nothing is recorded until the first server-side apply on an object, until a client sends entries of
// its own, or until a client edits what a tool has installed. From then on each write through the API
// is recorded, except those of agents. Controllers record their own changes.
//
// Writes are recorded between defaulting and allocation: what the server allocates
// must not become the client's.

// trackCreate records that the client has made obj, if it says who owns its fields.
func (w *write) trackCreate(obj runtime.Object) error {
	if m, err := meta.Accessor(obj); err != nil || m.GetManagedFields() == nil {
		return err
	}
	return w.trackUpdate(obj, w.info.Kind.New())
}

// trackUpdate records that the client has changed old into obj. A client that sends
// no managedFields keeps those of the live object. An explicit list replaces them;
// one without content ends the recording.
func (w *write) trackUpdate(obj, old runtime.Object) error {
	m, before, err := fieldmanager.MetadataOf(obj, old)
	if err != nil || w.applied {
		return err // an apply has recorded itself
	}
	given := m.GetManagedFields()
	switch {
	case w.caller.Node != "":
		m.SetManagedFields(before.GetManagedFields())
		return nil
	case given != nil && !slices.ContainsFunc(given, fieldmanager.HasContent):
		m.SetManagedFields(nil)
		return nil
	case given == nil && len(before.GetManagedFields()) == 0 && !w.editsInstalled(before):
		return nil
	}
	if err := managedfields.ValidateManagedFields(given); err != nil {
		return apierrors.NewBadRequest("metadata.managedFields cannot be read: " + err.Error())
	}
	err = fieldmanager.CheckSize(old, obj)
	if err == nil {
		if err = w.recordUpdate(obj, old); err != nil && w.info.Kind.Definition != nil { // its conversion webhook may be down
			w.warn(fmt.Sprintf("this change of %s %s is not recorded in managedFields: %v", w.info.GVR.Resource, m.GetName(), err))
			m.SetManagedFields(before.GetManagedFields())
			return nil
		}
	}
	if err != nil {
		w.warn(fmt.Sprintf("field ownership (managedFields) of %s %s is no longer tracked: %v", w.info.GVR.Resource, m.GetName(), err))
		m.SetManagedFields(nil)
	}
	return nil
}

func (w *write) recordUpdate(obj, old runtime.Object) error {
	manager, err := fieldmanager.New(w.info.Kind, w.info.Subresource)
	if err != nil {
		return err
	}
	m, before, err := fieldmanager.MetadataOf(obj, old)
	if err != nil {
		return err
	}
	known := append(slices.Clone(m.GetManagedFields()), before.GetManagedFields()...)
	if fieldmanager.Untracked(m) { // the client has sent no owners of its own
		if old, err = fieldmanager.WithInitialOwners(w.info.Kind, old); err != nil {
			return err
		}
		m.SetManagedFields(old.(metav1.Object).GetManagedFields())
	}
	if _, err = manager.Update(old, obj, w.options.Manager); err == nil { // it changes obj itself
		m.SetManagedFields(fieldmanager.WithClusterTime(m.GetManagedFields(), known, w.h.now()))
	}
	return err
}

// editsInstalled reports whether the write changes what another tool has installed. It must be
// recorded, or that tool's first apply would undo it without a conflict.
func (w *write) editsInstalled(m metav1.Object) bool {
	return m.GetLabels()[resource.LabelManagedBy] != "" && !fieldmanager.InstalledBy(m, w.options.Manager) &&
		w.info.Subresource != "status" && metav1.GetControllerOfNoCopy(m) == nil
}

// keepManagedFields restores the stored managedFields if only their times would change, so that the
// write is a no-op.
func (w *write) keepManagedFields(live *fsm.Object, obj runtime.Object) error {
	m, err := meta.Accessor(obj)
	if err != nil || len(m.GetManagedFields()) == 0 {
		return err
	}
	old, err := w.h.cfg.Decoder.Decode(live)
	if err != nil {
		return err
	}
	entries, before := m.GetManagedFields(), old.(metav1.Object).GetManagedFields()
	begun := !w.applied && fieldmanager.Untracked(old.(metav1.Object)) && w.editsInstalled(m) &&
		slices.ContainsFunc(entries, func(e metav1.ManagedFieldsEntry) bool { return e.Manager == fieldmanager.BeforeFirstApply })
	if !begun && !fieldmanager.SameOwners(entries, before) { // an edit that changes nothing does not begin the tracking
		return nil
	}
	m.SetManagedFields(before)
	if data, err := resource.Encode(obj); err != nil || bytes.Equal(data, live.Data) {
		return err
	}
	m.SetManagedFields(entries)
	return nil
}
