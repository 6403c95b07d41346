package fieldmanager

import (
	"bytes"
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

	"github.com/shepherd-project/shepherd/api/internal/codec"
	"github.com/shepherd-project/shepherd/api/resource"
)

// Manager names that Kubernetes clients know.
const (
	BeforeFirstApply = "before-first-apply"
	clientSideApply  = "kubectl-client-side-apply"
)

// HasContent reports whether an entry is more than the empty one that resets managedFields.
func HasContent(e metav1.ManagedFieldsEntry) bool {
	return e.Manager != "" || e.Operation != "" || e.FieldsV1 != nil
}

// MetadataOf returns the metadata of an object and of its previous version.
func MetadataOf(obj, old runtime.Object) (m, before metav1.Object, err error) {
	if m, err = meta.Accessor(obj); err == nil {
		before, err = meta.Accessor(old)
	}
	if err != nil {
		err = apierrors.NewInternalError(err) // every stored kind has metadata
	}
	return m, before, err
}

// initialOwners returns a copy of an untracked object with its owners at the first apply. The fields
// in kubectl's last-applied annotation belong to kubectl, so that it can remove what a later manifest
// leaves out. All others belong to "before-first-apply".
func initialOwners(kind *resource.Kind, obj runtime.Object) (runtime.Object, error) {
	manager, err := New(kind, "")
	if err != nil {
		return nil, err
	}
	obj = obj.DeepCopyObject()
	m, before, err := MetadataOf(obj, kind.New())
	if err != nil {
		return nil, err
	}
	m.SetManagedFields(nil)
	made := before.(runtime.Object)
	if text := m.GetAnnotations()[corev1.LastAppliedConfigAnnotation]; text != "" {
		noted := kind.New()
		// Anybody can write the annotation. An invalid one is ignored.
		if _, err := codec.DecodeJSON([]byte(text), noted); err == nil && codec.CheckKind(noted, kind.GVK) == nil {
			n := noted.(metav1.Object)
			n.SetUID("")
			n.SetManagedFields(nil)
			annotations := map[string]string{}
			maps.Copy(annotations, n.GetAnnotations())
			annotations[corev1.LastAppliedConfigAnnotation] = text
			n.SetAnnotations(annotations)
			if made, err = manager.Update(made, noted, clientSideApply); err != nil {
				return nil, err
			}
		}
	}
	return manager.Update(made, obj, BeforeFirstApply)
}

// Untracked reports whether no client's write to the object is recorded.
func Untracked(m metav1.Object) bool {
	return !slices.ContainsFunc(m.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool { return e.Manager != resource.ControllerManager })
}

// WithInitialOwners returns a tracked object as it is, and otherwise a copy with its initial owners.
// Controllers keep the fields that they own.
func WithInitialOwners(kind *resource.Kind, obj runtime.Object) (runtime.Object, error) {
	m := obj.(metav1.Object)
	known := m.GetManagedFields()
	if managedfields.ValidateManagedFields(known) != nil {
		known = nil
	} else if m.GetUID() == "" || !Untracked(m) {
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
	obj, err := initialOwners(kind, obj)
	if err != nil {
		return nil, err
	}
	m = obj.(metav1.Object)
	entries, err := resource.Reassign(m.GetManagedFields(), func(_ metav1.ManagedFieldsEntry, owned *fieldpath.Set) *fieldpath.Set { return owned.Difference(taken) })
	m.SetManagedFields(append(entries, known...))
	return obj, err
}

// InstalledBy reports whether the object's label names the field manager. That is the name of
// the tool's executable, which may end in a version.
func InstalledBy(m metav1.Object, manager string) bool {
	tool := m.GetLabels()[resource.LabelManagedBy]
	return tool != "" && (strings.EqualFold(tool, manager) || strings.EqualFold(tool, strings.TrimRight(manager, "0123456789")))
}

// Disown returns obj, or a copy, in which "before-first-apply" owns no field that wanted names.
func Disown(kind *resource.Kind, obj runtime.Object, wanted *unstructured.Unstructured) (runtime.Object, error) {
	entries := obj.(metav1.Object).GetManagedFields()
	if !slices.ContainsFunc(entries, func(e metav1.ManagedFieldsEntry) bool { return e.Manager == BeforeFirstApply }) {
		return obj, nil
	}
	types, err := typesOf(kind)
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
		if e.Manager == BeforeFirstApply {
			return owned.Difference(named)
		}
		return owned
	})
	obj = obj.DeepCopyObject()
	obj.(metav1.Object).SetManagedFields(entries)
	return obj, err
}

// WithClusterTime returns a copy of entries in which those that are not in before have the cluster's
// time. The library uses the machine's clock.
func WithClusterTime(entries, before []metav1.ManagedFieldsEntry, clusterTime time.Time) []metav1.ManagedFieldsEntry {
	now := metav1.NewTime(clusterTime.UTC().Truncate(time.Second))
	entries = slices.Clone(entries)
	for i, e := range entries {
		known := func(b metav1.ManagedFieldsEntry) bool {
			return entryIdentity(b) == entryIdentity(e) && b.Time.Equal(e.Time)
		}
		if !slices.ContainsFunc(before, known) {
			entries[i].Time = &now
		}
	}
	return entries
}

// entryIdentity is an entry without its fields and its time.
func entryIdentity(e metav1.ManagedFieldsEntry) metav1.ManagedFieldsEntry {
	e.FieldsV1, e.Time = nil, nil
	return e
}

// SameOwners reports whether the lists differ at most in times and order.
func SameOwners(a, b []metav1.ManagedFieldsEntry) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(e metav1.ManagedFieldsEntry) bool {
		return !slices.ContainsFunc(b, func(o metav1.ManagedFieldsEntry) bool {
			return entryIdentity(e) == entryIdentity(o) && bytes.Equal(e.FieldsV1.GetRawBytes(), o.FieldsV1.GetRawBytes())
		})
	})
}
