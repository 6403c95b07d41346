package api

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// Who owns which field is in metadata.managedFields. To record it takes most of a
// write's processor time, so nothing is recorded until the first server-side apply on
// an object, until a client sends entries of its own, or until somebody edits what a tool
// has installed. From then on each write through the API is recorded, except those of
// agents. Controllers record their own changes.
//
// Writes are recorded between defaulting and allocation: what the server allocates
// must not become the client's.

// Names of owners that Kubernetes' clients know.
const (
	ownerBeforeApply = "before-first-apply"
	ownerClientApply = "kubectl-client-side-apply"
)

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
	m, before, err := metadataOf(obj, old)
	if err != nil || w.applied {
		return err // an apply has recorded itself
	}
	given := m.GetManagedFields()
	switch {
	case w.caller.Node != "":
		m.SetManagedFields(before.GetManagedFields())
		return nil
	case given != nil && !slices.ContainsFunc(given, hasContent):
		m.SetManagedFields(nil)
		return nil
	case given == nil && len(before.GetManagedFields()) == 0 && !w.editsInstalled(before):
		return nil
	}
	if err := managedfields.ValidateManagedFields(given); err != nil {
		return apierrors.NewBadRequest("metadata.managedFields cannot be read: " + err.Error())
	}
	err = ownable(old, obj)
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
	manager, err := fieldManager(w.info.Kind, w.info.Subresource)
	if err != nil {
		return err
	}
	m, before, err := metadataOf(obj, old)
	if err != nil {
		return err
	}
	known := append(slices.Clone(m.GetManagedFields()), before.GetManagedFields()...)
	if untracked(m) { // the client has sent no owners of its own
		if old, err = withOwners(w.info.Kind, old); err != nil {
			return err
		}
		m.SetManagedFields(old.(metav1.Object).GetManagedFields())
	}
	if _, err = manager.Update(old, obj, w.options.manager); err == nil { // it changes obj itself
		m.SetManagedFields(timed(m.GetManagedFields(), known, w.s.now()))
	}
	return err
}

func hasContent(e metav1.ManagedFieldsEntry) bool {
	return e.Manager != "" || e.Operation != "" || e.FieldsV1 != nil
}

func metadataOf(obj, old runtime.Object) (m, before metav1.Object, err error) {
	if m, err = meta.Accessor(obj); err == nil {
		before, err = meta.Accessor(old)
	}
	if err != nil {
		err = apierrors.NewInternalError(err) // every stored kind has metadata
	}
	return m, before, err
}

// firstOwners returns a copy of obj, of whose fields nothing was recorded, with the
// owners that it has when the first apply comes. What `kubectl apply` has noted in its
// annotation is its own, so that kubectl can take it over and remove what a later
// manifest leaves out. All else belongs to "before-first-apply".
func firstOwners(kind *resource.Kind, obj runtime.Object) (runtime.Object, error) {
	manager, err := fieldManager(kind, "")
	if err != nil {
		return nil, err
	}
	obj = obj.DeepCopyObject()
	m, before, err := metadataOf(obj, kind.New())
	if err != nil {
		return nil, err
	}
	m.SetManagedFields(nil)
	made := before.(runtime.Object)
	if text := m.GetAnnotations()[corev1.LastAppliedConfigAnnotation]; text != "" {
		noted := kind.New()
		// Anybody can write the annotation. One that makes no sense says nothing.
		if _, err := decodeJSON([]byte(text), noted); err == nil && checkKind(noted, kind.GVK) == nil {
			n := noted.(metav1.Object)
			n.SetUID("")
			n.SetManagedFields(nil)
			annotations := map[string]string{}
			maps.Copy(annotations, n.GetAnnotations())
			annotations[corev1.LastAppliedConfigAnnotation] = text
			n.SetAnnotations(annotations)
			if made, err = manager.Update(made, noted, ownerClientApply); err != nil {
				return nil, err
			}
		}
	}
	return manager.Update(made, obj, ownerBeforeApply)
}

// untracked reports whether no client's write to the object is recorded.
func untracked(m metav1.Object) bool {
	return !slices.ContainsFunc(m.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool { return e.Manager != resource.ControllerManager })
}

// withOwners returns a stored object as it is if its writes are recorded, else a copy with its
// first owners. What a controller has taken stays the controller's.
func withOwners(kind *resource.Kind, obj runtime.Object) (runtime.Object, error) {
	m := obj.(metav1.Object)
	known := m.GetManagedFields()
	if managedfields.ValidateManagedFields(known) != nil {
		known = nil
	} else if m.GetUID() == "" || !untracked(m) {
		return obj, nil
	}
	taken := &fieldpath.Set{}
	for _, e := range known {
		owned, err := resource.OwnedFields(e)
		if err != nil {
			return nil, err
		}
		taken = taken.Union(owned)
	}
	obj, err := firstOwners(kind, obj)
	if err != nil {
		return nil, err
	}
	m = obj.(metav1.Object)
	entries, err := resource.Reassign(m.GetManagedFields(), func(_ metav1.ManagedFieldsEntry, owned *fieldpath.Set) *fieldpath.Set { return owned.Difference(taken) })
	m.SetManagedFields(append(entries, known...))
	return obj, err
}

// installedBy reports whether the object's label names the field manager. That is the name of
// the tool's executable, which may end in a version.
func installedBy(m metav1.Object, manager string) bool {
	tool := m.GetLabels()[resource.LabelManagedBy]
	return tool != "" && (strings.EqualFold(tool, manager) || strings.EqualFold(tool, strings.TrimRight(manager, "0123456789")))
}

// editsInstalled reports whether the write changes what another tool has installed. It must be
// recorded, or that tool's first apply would undo it without a conflict.
func (w *write) editsInstalled(m metav1.Object) bool {
	return m.GetLabels()[resource.LabelManagedBy] != "" && !installedBy(m, w.options.manager) &&
		w.info.Subresource != "status" && metav1.GetControllerOfNoCopy(m) == nil
}

// disown returns obj, or a copy, in which "before-first-apply" owns no field that wanted names.
func disown(kind *resource.Kind, obj runtime.Object, wanted *unstructured.Unstructured) (runtime.Object, error) {
	entries := obj.(metav1.Object).GetManagedFields()
	if !slices.ContainsFunc(entries, func(e metav1.ManagedFieldsEntry) bool { return e.Manager == ownerBeforeApply }) {
		return obj, nil
	}
	types, err := fieldTypesOf(kind)
	if err != nil {
		return nil, err
	}
	value, err := types.ObjectToTyped(wanted)
	if err != nil {
		return obj, nil // the apply will say what is wrong with it
	}
	named, err := value.ToFieldSet()
	if err != nil {
		return nil, err
	}
	entries, err = resource.Reassign(entries, func(e metav1.ManagedFieldsEntry, owned *fieldpath.Set) *fieldpath.Set {
		if e.Manager == ownerBeforeApply {
			return owned.Difference(named)
		}
		return owned
	})
	obj = obj.DeepCopyObject()
	obj.(metav1.Object).SetManagedFields(entries)
	return obj, err
}

// keepOwners gives obj, the next version of live, the managedFields of live back if it
// differs from it in nothing but their times: then nothing has changed.
func (w *write) keepOwners(live *fsm.Object, obj runtime.Object) error {
	m, err := meta.Accessor(obj)
	if err != nil || len(m.GetManagedFields()) == 0 {
		return err
	}
	old, err := w.s.cfg.Decoder.Decode(live)
	if err != nil {
		return err
	}
	entries, before := m.GetManagedFields(), old.(metav1.Object).GetManagedFields()
	begun := !w.applied && untracked(old.(metav1.Object)) && w.editsInstalled(m) &&
		slices.ContainsFunc(entries, func(e metav1.ManagedFieldsEntry) bool { return e.Manager == ownerBeforeApply })
	if !begun && !sameOwners(entries, before) { // an edit that changes nothing does not begin the tracking
		return nil
	}
	m.SetManagedFields(before)
	if data, err := resource.Encode(obj); err != nil || bytes.Equal(data, live.Data) {
		return err
	}
	m.SetManagedFields(entries)
	return nil
}

// timed returns entries with the cluster's time in those that are new or that the
// library has given the machine's: before does not have them with that time.
func timed(entries, before []metav1.ManagedFieldsEntry, clusterTime time.Time) []metav1.ManagedFieldsEntry {
	now := metav1.NewTime(clusterTime.UTC().Truncate(time.Second))
	entries = slices.Clone(entries)
	for i, e := range entries {
		known := func(b metav1.ManagedFieldsEntry) bool { return ownerOf(b) == ownerOf(e) && b.Time.Equal(e.Time) }
		if !slices.ContainsFunc(before, known) {
			entries[i].Time = &now
		}
	}
	return entries
}

// ownerOf is an entry without its fields and its time.
func ownerOf(e metav1.ManagedFieldsEntry) metav1.ManagedFieldsEntry {
	e.FieldsV1, e.Time = nil, nil
	return e
}

// sameOwners says that the lists differ in times and order at most.
func sameOwners(a, b []metav1.ManagedFieldsEntry) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(e metav1.ManagedFieldsEntry) bool {
		return !slices.ContainsFunc(b, func(o metav1.ManagedFieldsEntry) bool {
			return ownerOf(e) == ownerOf(o) && bytes.Equal(e.FieldsV1.GetRawBytes(), o.FieldsV1.GetRawBytes())
		})
	})
}
