package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/managedfields"
	kjson "sigs.k8s.io/json"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"
	"sigs.k8s.io/structured-merge-diff/v6/typed"

	"github.com/shepherd-project/shepherd/api/openapi"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// apply plans a server-side apply: the body says how the fields that it names have to
// be, and that they belong to its sender. A field that belongs to somebody else and
// would change is a conflict. One that the sender has applied before and no longer
// names goes, unless others own it too. An object that does not exist is made.
func (w *write) apply(v *fsm.View) (*plan, error) {
	if w.caller.Node != "" {
		return nil, forbid(w.caller, w.info, "a node may not use server-side apply; use update")
	}
	typedBody := w.info.Kind.New()
	wanted, err := w.appliedBody(typedBody, w.info.Kind.GVK)
	if err != nil {
		return nil, err
	}
	if wanted, err = completed(w.info.Kind, wanted, typedBody); err != nil {
		return nil, cannotApply(err)
	}
	live, old, err := w.liveObject(v)
	absent := apierrors.IsNotFound(err) && w.info.Subresource == ""
	if err != nil && !absent {
		return nil, err
	}
	if absent {
		if uid := wanted.GetUID(); uid != "" {
			return nil, apierrors.NewConflict(w.info.groupResource(), w.info.Name, fmt.Errorf("the object with UID %s does not exist", uid))
		}
		old = w.info.Kind.New()
	}
	obj, err := w.merge(old, wanted)
	if err != nil {
		return nil, err
	}
	if absent {
		if err := w.mayCreate(v); err != nil {
			return nil, err
		}
		return w.create(v, obj)
	}
	return w.replace(v, live, old, obj)
}

// completed returns wanted with its values as the server writes them: a quantity in its
// usual form, and with their defaults the objects that belong to one owner as a whole. Two
// senders of the same manifest would else compete for these. typedBody is the same object.
func completed(kind *resource.Kind, wanted *unstructured.Unstructured, typedBody runtime.Object) (*unstructured.Unstructured, error) {
	if kind.Definition != nil {
		return wanted, nil
	}
	types, err := fieldTypes()
	if err != nil {
		return nil, err
	}
	given := wanted.DeepCopy()
	withoutNull(given.Object, "") // a null gets no default
	value, err := types.ObjectToTyped(given)
	if err != nil {
		return nil, err
	}
	named, err := value.ToFieldSet()
	if err != nil {
		return nil, err
	}
	kind.Default(typedBody)
	written, err := types.ObjectToTyped(typedBody, typed.AllowDuplicates)
	if err != nil {
		return nil, err
	}
	if value, err = types.ObjectToTyped(wanted); err != nil {
		return nil, err
	}
	if value, err = value.Merge(written.ExtractItems(named)); err != nil {
		return nil, err
	}
	obj, err := types.TypedToObject(value)
	if err != nil {
		return nil, err
	}
	return obj.(*unstructured.Unstructured), nil
}

// cannotApply is the answer to a field that nobody knows, or two items of a list with one
// key.
func cannotApply(err error) error {
	return apierrors.NewBadRequest("the object cannot be applied: " + err.Error())
}

// appliedBody returns the body of an apply as it came, with the fields that it has and
// no others. like is an empty object of the kind gvk; it becomes the body as well.
func (w *write) appliedBody(like runtime.Object, gvk schema.GroupVersionKind) (*unstructured.Unstructured, error) {
	strict, err := decodeJSON(w.req.Body, like)
	if errors.Is(err, errNotAnObject) && !json.Valid(w.req.Body) {
		return nil, errForwardedYAML
	}
	if err != nil {
		return nil, badBody(gvk, err)
	}
	if err := checkKind(like, gvk); err != nil {
		return nil, err
	}
	warnings, err := strictResult(gvk, strict, w.options.validation)
	if err != nil {
		return nil, err
	}
	w.warn(warnings...)
	body := &unstructured.Unstructured{}
	if err := kjson.UnmarshalCaseSensitivePreserveInts(w.req.Body, &body.Object); err != nil {
		return nil, badBody(gvk, err)
	}
	if body.GetAPIVersion() == "" || body.GetKind() == "" {
		return nil, apierrors.NewBadRequest("an applied object must specify apiVersion and kind")
	}
	if m, ok := like.(metav1.Object); ok && m.GetManagedFields() != nil {
		return nil, apierrors.NewBadRequest("metadata.managedFields must be nil in an apply request")
	}
	withoutNull(body.Object, "creationTimestamp") // older tools print it in every template
	return body, w.mayOwn(body)
}

// withoutNull removes the null members of that name, or all for "".
func withoutNull(value any, name string) {
	switch v := value.(type) {
	case map[string]any:
		for key, member := range v {
			if member == nil && (name == "" || key == name) {
				delete(v, key)
			}
			withoutNull(member, name)
		}
	case []any:
		for _, item := range v {
			withoutNull(item, name)
		}
	}
}

// merge applies wanted to old, which is only read, and records who owns what in the
// result.
func (w *write) merge(old runtime.Object, wanted *unstructured.Unstructured) (runtime.Object, error) {
	if err := w.mayOwn(old); err != nil {
		return nil, err
	}
	manager, err := fieldManager(w.info.Kind, w.info.Subresource)
	if err != nil {
		return nil, apierrors.NewInternalError(err)
	}
	known := old.(metav1.Object).GetManagedFields()
	if old, err = withOwners(w.info.Kind, old); err == nil && installedBy(old.(metav1.Object), w.options.manager) {
		old, err = disown(w.info.Kind, old, wanted)
	}
	if err != nil {
		return nil, apierrors.NewInternalError(err)
	}
	obj, err := manager.Apply(old, wanted, w.options.manager, queryBool(w.info.Query, "force"))
	var status apierrors.APIStatus
	switch {
	case errors.As(err, &status):
		return nil, err
	case err != nil:
		return nil, cannotApply(err)
	}
	m := obj.(metav1.Object)
	m.SetManagedFields(timed(m.GetManagedFields(), known, w.s.now()))
	w.applied = true
	return obj, nil
}

// checkPatchOptions refuses options that do not go with the type of a patch.
func checkPatchOptions(query url.Values, patchType types.PatchType) error {
	options := &metav1.PatchOptions{FieldManager: query.Get("fieldManager")}
	if query.Has("force") {
		force := queryBool(query, "force")
		options.Force = &force
	}
	if errs := metav1validation.ValidatePatchOptions(options, patchType); len(errs) > 0 {
		return apierrors.NewInvalid(metav1.SchemeGroupVersion.WithKind("PatchOptions").GroupKind(), "", errs)
	}
	return nil
}

// Bounds of an object whose owners are recorded. At both of them, an apply takes about
// half a second.
const (
	maxOwnedFields = 10_000  // values
	maxOwnerBytes  = 1 << 20 // of managedFields
)

// ownable returns an error if an object has too many fields, or owners, to record who
// owns each.
func ownable(objs ...runtime.Object) error {
	for _, obj := range objs {
		owners := 0
		for _, entry := range obj.(metav1.Object).GetManagedFields() {
			owners += entry.Size()
		}
		if owners > maxOwnerBytes {
			return fmt.Errorf("its metadata.managedFields have %d bytes, limit is %d", owners, maxOwnerBytes)
		}
		if obj.GetObjectKind().GroupVersionKind() == resource.CustomResourceDefinitions.GVK {
			continue // its schemas have one owner as a whole
		}
		if sized, ok := obj.(interface{ Size() int }); ok && sized.Size() < 2*maxOwnedFields {
			continue // each value takes two bytes at least
		}
		obj = obj.DeepCopyObject()
		obj.(metav1.Object).SetManagedFields(nil)
		data, err := encodeJSON(obj.GetObjectKind().GroupVersionKind(), obj)
		if err != nil {
			return err
		}
		if fields := resource.CountJSON(data); fields > maxOwnedFields {
			return fmt.Errorf("too many fields to track in managedFields: %d, limit is %d", fields, maxOwnedFields)
		}
	}
	return nil
}

// mayOwn is ownable with the answer to whoever applies.
func (w *write) mayOwn(obj runtime.Object) error {
	if err := ownable(obj); err != nil {
		return apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("%s %s: %v; apply without --server-side", w.info.GVR.Resource, w.info.Name, err))
	}
	return nil
}

// fieldTypes knows how the fields of each kind are merged. It is made when somebody first
// applies, and kept.
var fieldTypes = sync.OnceValues(func() (managedfields.TypeConverter, error) {
	definitions, err := openapi.Definitions()
	if err != nil {
		return nil, err
	}
	return managedfields.NewTypeConverter(definitions, false)
})

func fieldTypesOf(kind *resource.Kind) (managedfields.TypeConverter, error) {
	if kind.FieldTypes != nil {
		return kind.FieldTypes()
	}
	return fieldTypes()
}

// fieldManager records who owns the fields of a kind that are written through a
// subresource; "" is the object itself.
func fieldManager(kind *resource.Kind, subresource string) (*managedfields.FieldManager, error) {
	types, err := fieldTypesOf(kind)
	if err != nil {
		return nil, fmt.Errorf("schemas of the kinds: %w", err)
	}
	gv := kind.GVK.GroupVersion()
	written := map[fieldpath.APIVersion]fieldpath.Filter{fieldpath.APIVersion(gv.String()): writtenThrough(kind, subresource)}
	if kind.Definition != nil {
		return managedfields.NewDefaultCRDFieldManager(types, kind.Scheme(), kind.Scheme(), kind.Scheme(), kind.GVK, gv, subresource, written)
	}
	return managedfields.NewDefaultFieldManager(types, resource.Scheme, resource.Scheme, resource.Scheme, kind.GVK, gv, subresource, written)
}

// writtenThrough lets those fields pass that a write can change. The others belong to
// nobody for having been sent along.
func writtenThrough(kind *resource.Kind, subresource string) fieldpath.Filter {
	only := func(path ...any) fieldpath.Filter {
		return fieldpath.NewIncludeMatcherFilter(fieldpath.MakePrefixMatcherOrDie(path...))
	}
	switch subresource {
	case "status", "approval":
		return only("status")
	case "scale":
		var path []any
		for _, name := range kind.Scale.Path() {
			path = append(path, name)
		}
		return only(path...)
	case "resize":
		paths := []*fieldpath.SetMatcher{fieldpath.MakePrefixMatcherOrDie("spec", "resources")}
		for _, list := range []string{"containers", "initContainers"} {
			for _, name := range []string{"resources", "resizePolicy"} {
				paths = append(paths, fieldpath.MakePrefixMatcherOrDie("spec", list, fieldpath.MatchAnyPathElement(), name))
			}
		}
		return fieldpath.NewIncludeMatcherFilter(paths...)
	case "ephemeralcontainers":
		return only("spec", "ephemeralContainers")
	case "finalize":
		return only("spec", "finalizers")
	}
	if !kind.HasStatus {
		return nil
	}
	return fieldpath.NewExcludeSetFilter(fieldpath.NewSet(fieldpath.MakePathOrDie("status")))
}
