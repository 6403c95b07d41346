package resource

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/fieldsupport"
	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/api/resource/internal/warning"
)

// object is implemented by the Go type of every kind.
type object interface {
	runtime.Object
	metav1.Object
}

// strategy is a kind's behaviour in terms of its own Go type, like a REST strategy in Kubernetes.
// Fields may be nil.
type strategy[T object] struct {
	// name checks metadata.name.
	name apivalidation.ValidateNameFunc
	// restore sets the fields that the stored form lacks.
	restore func(obj T)
	// defaults fills what the client left out.
	defaults func(obj T)
	// create drops the status and sets the server's own fields.
	create func(obj T)
	// update runs after status, system metadata and generation were kept.
	update func(new, old T)
	// setStatus copies the status; it makes the kind have one.
	setStatus func(dst, src T)
	// statusUpdate runs after everything but the status was kept.
	statusUpdate func(new, old T)
	// spec returns the part of the object whose changes increment the generation.
	spec func(obj T) any

	validate             func(obj T) field.ErrorList
	validateUpdate       func(new, old T) field.ErrorList
	validateStatusUpdate func(new, old T) field.ErrorList
	// warnings adds to the warnings from the packages fieldsupport and warning.
	warnings func(obj T) []string

	// fields adds to metadata.name and metadata.namespace; its keys on an
	// empty object are the supported labels.
	fields func(obj T) fields.Set

	columns []metav1.TableColumnDefinition
	row     func(obj T, now time.Time) []any

	deleting    func(obj T) bool
	gracePeriod func(obj T, requested *int64) int64
}

var metadataPath, specPath = field.NewPath("metadata"), field.NewPath("spec")

// define completes a Kind from its strategy.
func define[T object](k Kind, newObject func() T, newList func() runtime.Object, t strategy[T]) *Kind {
	k.New = func() runtime.Object {
		obj := newObject()
		obj.GetObjectKind().SetGroupVersionKind(k.GVK)
		return obj
	}
	k.NewList = func() runtime.Object {
		list := newList()
		list.GetObjectKind().SetGroupVersionKind(k.GVK.GroupVersion().WithKind(k.GVK.Kind + "List"))
		return list
	}
	if k.Verbs == nil {
		k.Verbs = []string{"create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"}
	}
	k.HasStatus = t.setStatus != nil
	if k.HasStatus {
		k.Subresources = append([]Subresource{{Name: "status", GVK: k.GVK, Verbs: []string{"get", "patch", "update"}}}, k.Subresources...)
	}
	k.HasGeneration = t.spec != nil
	if t.restore != nil {
		k.Restore = func(obj runtime.Object) { t.restore(obj.(T)) }
	}
	k.Default = func(obj runtime.Object) {
		if t.defaults != nil {
			t.defaults(obj.(T))
		}
	}
	definePrepare(&k, t)
	defineValidation(&k, t)
	defineReading(&k, newObject, t)
	return &k
}

func definePrepare[T object](k *Kind, t strategy[T]) {
	k.PrepareForCreate = func(obj runtime.Object) {
		o := obj.(T)
		o.SetSelfLink("")
		o.SetGeneration(0)
		if t.spec != nil {
			o.SetGeneration(1)
		}
		if t.create != nil {
			t.create(o)
		}
	}
	k.PrepareForUpdate = func(new, old runtime.Object) {
		n, o := new.(T), old.(T)
		keepSystemMetadata(n, o)
		if t.setStatus != nil {
			t.setStatus(n, o.DeepCopyObject().(T))
		}
		podspec.KeepHostPorts(n, o)
		if t.update != nil {
			t.update(n, o)
		}
		if t.spec != nil && !apiequality.Semantic.DeepEqual(t.spec(n), t.spec(o)) {
			n.SetGeneration(o.GetGeneration() + 1)
		}
	}
	if t.setStatus == nil {
		return
	}
	k.PrepareForStatusUpdate = func(new, old runtime.Object) {
		n, o := new.(T), old.(T)
		result := o.DeepCopyObject().(T)
		t.setStatus(result, n)
		result.SetAnnotations(annotationsWithStatus(n.GetAnnotations(), o.GetAnnotations()))
		result.SetManagedFields(n.GetManagedFields())
		result.SetResourceVersion(n.GetResourceVersion())
		reflect.ValueOf(new).Elem().Set(reflect.ValueOf(result).Elem())
		if t.statusUpdate != nil {
			t.statusUpdate(n, o)
		}
	}
}

// reservedAnnotationPrefix begins the names of the cluster's own annotations.
const reservedAnnotationPrefix = "shepherd.io/"

// annotationsWithStatus merges the annotations of a status update into the stored ones. A status
// update cannot change the cluster's own annotations, except AnnotationFencedVolumes.
func annotationsWithStatus(sent, old map[string]string) map[string]string {
	all := maps.Clone(old)
	delete(all, AnnotationFencedVolumes) // it changes together with status.volumesInUse
	for key, value := range sent {
		if strings.HasPrefix(key, reservedAnnotationPrefix) && key != AnnotationFencedVolumes {
			continue
		}
		if all == nil {
			all = map[string]string{}
		}
		all[key] = value
	}
	return all
}

// keepSystemMetadata keeps the metadata that only the server sets. A UID that the client sent stays,
// so that validation can reject it if it differs.
func keepSystemMetadata(n, o metav1.Object) {
	n.SetSelfLink("")
	n.SetGeneration(o.GetGeneration())
	if n.GetUID() == "" {
		n.SetUID(o.GetUID())
	}
	n.SetCreationTimestamp(o.GetCreationTimestamp())
	if n.GetDeletionTimestamp().IsZero() && o.GetDeletionTimestamp() != nil {
		n.SetDeletionTimestamp(o.GetDeletionTimestamp().DeepCopy())
	}
	if n.GetDeletionGracePeriodSeconds() == nil && o.GetDeletionGracePeriodSeconds() != nil {
		seconds := *o.GetDeletionGracePeriodSeconds()
		n.SetDeletionGracePeriodSeconds(&seconds)
	}
}

func defineValidation[T object](k *Kind, t strategy[T]) {
	namespaced := k.Namespaced
	name := t.name
	if name == nil {
		name = apivalidation.NameIsDNSSubdomain
	}
	checker := fieldsupport.NewChecker[T]()
	k.RecentFields = func(obj runtime.Object) []string { return checker.Recent(obj.(T)) }
	content := func(obj T) field.ErrorList {
		errs, _ := checker.Check(obj)
		if t.validate != nil {
			errs = append(errs, t.validate(obj)...)
		}
		return errs
	}
	k.Validate = func(obj runtime.Object) field.ErrorList {
		errs := apivalidation.ValidateObjectMetaAccessor(obj.(T), namespaced, name, metadataPath)
		return append(errs, content(obj.(T))...)
	}
	k.ValidateUpdate = func(new, old runtime.Object) (errs, ratcheted field.ErrorList) {
		n, o := new.(T), old.(T)
		if errs = content(n); len(errs) > 0 {
			errs, ratcheted = validate.Ratchet(errs, content(o))
		}
		errs = append(errs, apivalidation.ValidateObjectMetaAccessorUpdate(n, o, metadataPath)...)
		if t.validateUpdate != nil {
			errs = append(errs, t.validateUpdate(n, o)...)
		}
		return errs, ratcheted
	}
	k.Warnings = func(obj runtime.Object) []string {
		_, warnings := checker.Check(obj.(T))
		if t.warnings != nil {
			warnings = append(warnings, t.warnings(obj.(T))...)
		}
		return append(warnings, warning.ForObject(obj.(T), k.GVK.Group, k.custom)...)
	}
	if t.setStatus == nil {
		return
	}
	k.ValidateStatusUpdate = func(new, old runtime.Object) field.ErrorList {
		errs := apivalidation.ValidateObjectMetaAccessorUpdate(new.(T), old.(T), metadataPath)
		if t.validateStatusUpdate != nil {
			bad := t.validateStatusUpdate(new.(T), old.(T))
			if len(bad) > 0 {
				stored := old.DeepCopyObject().(T)
				bad, _ = validate.Ratchet(bad, t.validateStatusUpdate(stored, stored))
			}
			errs = append(errs, bad...)
		}
		return errs
	}
}

func defineReading[T object](k *Kind, newObject func() T, t strategy[T]) {
	namespaced := k.Namespaced
	k.Fields = func(obj runtime.Object) fields.Set {
		o := obj.(T)
		set := fields.Set{}
		if t.fields != nil {
			set = t.fields(o)
		}
		set["metadata.name"] = o.GetName()
		if namespaced {
			set["metadata.namespace"] = o.GetNamespace()
		}
		return set
	}
	for label := range k.Fields(newObject()) {
		k.FieldLabels = append(k.FieldLabels, label)
	}
	slices.Sort(k.FieldLabels)
	k.Columns = t.columns
	k.Row = func(obj runtime.Object, now time.Time) []any { return t.row(obj.(T), now) }
	k.Deleting = func(obj runtime.Object) bool {
		o := obj.(T)
		return o.GetDeletionTimestamp() != nil || (t.deleting != nil && t.deleting(o))
	}
	if t.gracePeriod != nil {
		k.GracePeriod = func(obj runtime.Object, requested *int64) int64 { return t.gracePeriod(obj.(T), requested) }
	}
}
