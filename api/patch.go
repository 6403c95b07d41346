package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/mergepatch"
	"k8s.io/apimachinery/pkg/util/validation/field"
	kjson "sigs.k8s.io/json"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// maxPatchOperations bounds a JSON patch: each costs a walk of the object.
	maxPatchOperations = 10000
	// maxPatchWork bounds the operations times the bytes of object and patch: one
	// that changes a list copies it.
	maxPatchWork = 1 << 30
	// patchCopyFactor bounds what the copies of a JSON patch may add, in
	// multiples of the largest object: a patch can double a value per operation.
	patchCopyFactor = 4
)

// acceptedPatches is how a 415 lists the patch types.
var acceptedPatches = strings.Join([]string{
	string(types.JSONPatchType), string(types.MergePatchType), string(types.StrategicMergePatchType), string(types.ApplyYAMLPatchType),
}, ", ")

func init() { jsonpatch.AccumulatedCopySizeLimit = patchCopyFactor * 3 << 20 }

// patchAction changes the live object, or its status, as the body says. Each
// round computes the patch anew, so that it never overwrites what others did.
type patchAction struct{ answersObject }

func (a *patchAction) decide(w *write, v *fsm.View) (*plan, error) {
	patchType, err := w.patchType()
	if err != nil {
		return nil, err
	}
	if patchType == types.ApplyYAMLPatchType {
		return w.apply(v)
	}
	live, old, err := w.liveObject(v)
	if err != nil {
		return nil, err
	}
	obj := w.info.Kind.New()
	if err := w.applyPatch(patchType, old, w.info.Kind.GVK, obj); err != nil {
		return nil, err
	}
	return w.replace(v, live, old, obj)
}

// patchType is the patch type that the Content-Type names; others are a 415.
func (w *write) patchType() (types.PatchType, error) {
	media, refused := bodyMediaType(w.header("Content-Type"))
	if refused != nil {
		return "", errUnsupportedMediaType(acceptedPatches)
	}
	if media == string(types.StrategicMergePatchType) && w.info.Kind.Definition != nil && w.info.Subresource != "scale" {
		return "", errUnsupportedMediaType(strings.Replace(acceptedPatches, media+", ", "", 1))
	}
	switch t := types.PatchType(media); t {
	case types.JSONPatchType, types.MergePatchType, types.StrategicMergePatchType, types.ApplyYAMLPatchType:
		return t, checkPatchOptions(w.info.Query, t)
	}
	return "", errUnsupportedMediaType(acceptedPatches)
}

// applyPatch applies the request's body to old, an object of kind gvk that is
// only read, and decodes the result into obj, an empty object of that kind.
func (w *write) applyPatch(patchType types.PatchType, old runtime.Object, gvk schema.GroupVersionKind, obj runtime.Object) error {
	if pod, ok := old.(*corev1.Pod); ok && w.ignoresSpec(patchType) {
		old = &corev1.Pod{Status: pod.Status, ObjectMeta: metav1.ObjectMeta{ResourceVersion: pod.ResourceVersion}}
	}
	before, err := encodeJSON(gvk, old)
	if err != nil {
		return apierrors.NewInternalError(err)
	}
	after, strict, err := patchJSON(patchType, before, w.req.Body, obj)
	if err != nil {
		return w.patchError(err)
	}
	if limit := patchCopyFactor * w.s.cfg.MaxRequestBytes; int64(len(after)) > limit {
		return apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("the patched object would have %d bytes, limit is %d", len(after), limit))
	}
	unknown, err := decodeJSON(after, obj)
	if errors.Is(err, resource.ErrTooHeavy) {
		return badBody(gvk, err)
	}
	if err != nil {
		return unprocessable(w.info.groupResource(), w.info.Name, fmt.Sprintf("its result cannot be decoded: %v", err))
	}
	if err := checkKind(obj, gvk); err != nil {
		return w.invalidPatch(err)
	}
	warnings, err := strictResult(gvk, append(strict, unknown...), w.options.validation)
	if err != nil {
		return w.invalidPatch(err)
	}
	w.warn(warnings...)
	return nil
}

// invalidPatch is the 422 for a patch whose result is no object of the kind. kubectl prints its cause.
func (w *write) invalidPatch(err error) error {
	return w.invalid(w.info.Name, field.ErrorList{field.Invalid(field.NewPath("patch"), field.OmitValueType{}, err.Error())})
}

// ignoresSpec reports whether spec and metadata can stay out of the patch's passes through JSON.
// That holds for the most frequent write, an agent's status report: the stored ones are kept anyway.
func (w *write) ignoresSpec(patchType types.PatchType) bool {
	return w.caller.Node != "" && w.info.Subresource == "status" && patchType != types.JSONPatchType
}

// patchJSON applies a patch to a JSON object. Duplicate keys of the patch are
// returned apart from its errors. like is an object of the patched type, whose
// struct tags say how a strategic patch merges lists. Patches that would take too
// long are a 413.
func patchJSON(patchType types.PatchType, before, patch []byte, like any) (after []byte, strict []error, err error) {
	defer func() {
		if p := recover(); p != nil { // the libraries panic on some values of the wrong type
			after, err = nil, apierrors.NewBadRequest(fmt.Sprintf("invalid patch: %v", p))
		}
	}()
	if err := resource.WeighJSON(patch, nil); err != nil {
		return nil, nil, apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("the patch cannot be applied: %v", err))
	}
	if patchType == types.JSONPatchType {
		after, err = applyJSONPatch(before, patch)
		return after, nil, err
	}
	var parsed map[string]any
	if strict, err = kjson.UnmarshalStrict(patch, &parsed, kjson.DisallowDuplicateFields); err != nil {
		return nil, nil, apierrors.NewBadRequest(fmt.Sprintf("error decoding patch: %v", err))
	}
	if parsed == nil {
		return nil, nil, apierrors.NewBadRequest("error decoding patch: it is not an object")
	}
	var original map[string]any
	if err := kjson.UnmarshalCaseSensitivePreserveInts(before, &original); err != nil {
		return nil, nil, err
	}
	if patchType == types.MergePatchType {
		merge(original, parsed)
	} else if original, err = strategicMerge(original, parsed, like); err != nil {
		return nil, nil, err
	}
	after, err = json.Marshal(original)
	return after, strict, err
}

// merge applies a JSON merge patch: null takes a member away, an object is
// merged into the one that is there, everything else replaces it.
func merge(into, patch map[string]any) {
	for key, value := range patch {
		inner, isObject := value.(map[string]any)
		switch {
		case value == nil:
			delete(into, key)
		case isObject:
			old, ok := into[key].(map[string]any)
			if !ok {
				old = make(map[string]any, len(inner))
			}
			merge(old, inner)
			into[key] = old
		default:
			into[key] = value
		}
	}
}

func applyJSONPatch(before, patch []byte) ([]byte, error) {
	operations, err := jsonpatch.DecodePatch(patch)
	if err != nil {
		return nil, apierrors.NewBadRequest(fmt.Sprintf("error decoding patch: %v", err))
	}
	if len(operations) > maxPatchOperations {
		return nil, apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("the JSON patch has %d operations, limit is %d", len(operations), maxPatchOperations))
	}
	if work := int64(len(operations)) * int64(len(before)+len(patch)); work > maxPatchWork {
		return nil, apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("the JSON patch has %d operations on %d bytes, limit is %d for operations times bytes", len(operations), len(before)+len(patch), maxPatchWork))
	}
	after, err := operations.Apply(before)
	var tooLarge *jsonpatch.AccumulatedCopySizeError
	if errors.As(err, &tooLarge) {
		return nil, apierrors.NewRequestEntityTooLargeError(err.Error())
	}
	return after, err
}

// patchError is the answer to a patch that could not be applied: a 400 for one
// that makes no sense, a 422 for one that does not fit the live object.
func (w *write) patchError(err error) error {
	var status *apierrors.StatusError
	switch {
	case errors.As(err, &status):
		return status
	case errors.Is(err, mergepatch.ErrBadJSONDoc), errors.Is(err, mergepatch.ErrBadPatchFormatForPrimitiveList),
		errors.Is(err, mergepatch.ErrBadPatchFormatForRetainKeys), errors.Is(err, mergepatch.ErrBadPatchFormatForSetElementOrderList),
		errors.Is(err, mergepatch.ErrUnsupportedStrategicMergePatchFormat):
		return apierrors.NewBadRequest(err.Error())
	}
	return unprocessable(w.info.groupResource(), w.info.Name, err.Error())
}

// unprocessable is a 422 that is not about one field.
func unprocessable(gr schema.GroupResource, name, message string) error {
	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure,
		Code:   http.StatusUnprocessableEntity,
		Reason: metav1.StatusReasonInvalid,
		Details: &metav1.StatusDetails{
			Group: gr.Group, Kind: gr.Resource, Name: name,
		},
		Message: "the patch cannot be applied: " + message,
	}}
}
