package request

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource"
)

// ListOptions are the query of a list or a watch, parsed and checked.
type ListOptions struct {
	metav1.ListOptions
	Revision uint64 // of ResourceVersion; 0 when it is unset or "0"
	Selector Selector
}

// ParseListOptions parses and validates the query of a list or a watch.
func ParseListOptions(info Info) (ListOptions, error) {
	var o ListOptions
	if err := resource.ParameterCodec.DecodeParameters(info.Query, schema.GroupVersion{Version: "v1"}, &o.ListOptions); err != nil {
		return o, apierrors.NewBadRequest(err.Error())
	}
	o.Watch = info.Verb == "watch"
	var err error
	if o.Revision, err = ParseRevision(o.ResourceVersion); err != nil {
		return o, err
	}
	errs := validation.ValidateListOptions(&internalversion.ListOptions{
		Watch: o.Watch, ResourceVersion: o.ResourceVersion, ResourceVersionMatch: o.ResourceVersionMatch,
		Continue: o.Continue, Limit: o.Limit, SendInitialEvents: o.SendInitialEvents,
	}, true)
	if len(errs) > 0 {
		return o, apierrors.NewInvalid(schema.GroupKind{Group: metav1.GroupName, Kind: "ListOptions"}, "", errs)
	}
	o.Selector, err = parseSelector(info, o.ListOptions)
	return o, err
}

// ParseRevision reads a resourceVersion; "" and "0" are 0.
func ParseRevision(text string) (uint64, error) {
	if text == "" {
		return 0, nil
	}
	rev, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, apierrors.NewBadRequest(fmt.Sprintf("invalid resource version %q", text))
	}
	return rev, nil
}

// WriteOptions are the query parameters that all writes share.
type WriteOptions struct {
	// DryRun: decide, validate and respond, but change nothing.
	DryRun bool
	// Validation is one of the metav1.FieldValidation constants.
	Validation string
	// Manager names who writes, for the ownership of fields.
	Manager string
}

// The paths of the options, which validation only reads.
var (
	dryRunPath     = field.NewPath("dryRun")
	validationPath = field.NewPath("fieldValidation")
	managerPath    = field.NewPath("fieldManager")
)

// ParseWriteOptions reads the options of a POST, PUT or PATCH. The options
// that a DELETE or an Eviction carries in its body are read there.
func ParseWriteOptions(query url.Values, userAgent string) (WriteOptions, error) {
	o := WriteOptions{Validation: query.Get("fieldValidation"), Manager: query.Get("fieldManager")}
	var errs field.ErrorList
	errs = append(errs, metav1validation.ValidateDryRun(dryRunPath, query["dryRun"])...)
	errs = append(errs, metav1validation.ValidateFieldValidation(validationPath, o.Validation)...)
	errs = append(errs, metav1validation.ValidateFieldManager(o.Manager, managerPath)...)
	if len(errs) > 0 {
		return o, apierrors.NewInvalid(metav1.SchemeGroupVersion.WithKind("WriteOptions").GroupKind(), "", errs)
	}
	o.DryRun = IsDryRun(query["dryRun"])
	if o.Validation == "" {
		o.Validation = metav1.FieldValidationWarn
	}
	if o.Manager == "" {
		o.Manager = managerFromUserAgent(userAgent)
	}
	return o, nil
}

// IsDryRun reports whether a validated list of stages asks for a dry run.
func IsDryRun(stages []string) bool { return len(stages) > 0 }

// CheckPatchOptions refuses options that do not go with the type of a patch.
func CheckPatchOptions(query url.Values, patchType types.PatchType) error {
	options := &metav1.PatchOptions{FieldManager: query.Get("fieldManager")}
	if query.Has("force") {
		force := QueryBool(query, "force")
		options.Force = &force
	}
	if errs := metav1validation.ValidatePatchOptions(options, patchType); len(errs) > 0 {
		return apierrors.NewInvalid(metav1.SchemeGroupVersion.WithKind("PatchOptions").GroupKind(), "", errs)
	}
	return nil
}

// QueryDeleteOptions parses the options in the query of a DELETE.
func QueryDeleteOptions(query url.Values) (*metav1.DeleteOptions, error) {
	opts := &metav1.DeleteOptions{DryRun: query["dryRun"]}
	if text := query.Get("gracePeriodSeconds"); text != "" {
		seconds, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return nil, apierrors.NewBadRequest(fmt.Sprintf("gracePeriodSeconds %q is not a number", text))
		}
		opts.GracePeriodSeconds = &seconds
	}
	if query.Has("orphanDependents") {
		orphan := QueryBool(query, "orphanDependents")
		opts.OrphanDependents = &orphan
	}
	if policy := metav1.DeletionPropagation(query.Get("propagationPolicy")); policy != "" {
		opts.PropagationPolicy = &policy
	}
	return opts, nil
}

// CheckDeleteOptions validates options. It converts orphanDependents to a propagation policy, and a
// negative grace period to one second.
func CheckDeleteOptions(opts *metav1.DeleteOptions) error {
	if errs := metav1validation.ValidateDeleteOptions(opts); len(errs) > 0 {
		return apierrors.NewInvalid(metav1.SchemeGroupVersion.WithKind("DeleteOptions").GroupKind(), "", errs)
	}
	if opts.OrphanDependents != nil {
		policy := metav1.DeletePropagationBackground
		if *opts.OrphanDependents {
			policy = metav1.DeletePropagationOrphan
		}
		opts.PropagationPolicy, opts.OrphanDependents = &policy, nil
	}
	if opts.GracePeriodSeconds != nil && *opts.GracePeriodSeconds < 0 {
		one := int64(1)
		opts.GracePeriodSeconds = &one
	}
	return nil
}

// managerFromUserAgent is the field manager of a client that names none: its
// User-Agent up to the first slash.
func managerFromUserAgent(userAgent string) string {
	name, _, _ := strings.Cut(userAgent, "/")
	if len(name) > 128 {
		name = name[:128]
	}
	return name
}

// QueryBool reads a boolean query parameter as upstream does: present without a
// value, or with any value but a false one, is true.
func QueryBool(query url.Values, name string) bool {
	values, ok := query[name]
	if !ok || len(values) == 0 {
		return false
	}
	switch strings.ToLower(values[0]) {
	case "false", "0":
		return false
	}
	return true
}

// Timeout returns the timeout in the query, capped at limit.
func Timeout(query url.Values, limit time.Duration) (time.Duration, *apierrors.StatusError) {
	text := query.Get("timeout")
	if text == "" {
		return limit, nil
	}
	asked, err := time.ParseDuration(text)
	if err != nil || asked < 0 {
		return 0, apierrors.NewBadRequest(fmt.Sprintf("invalid timeout specified in the request URL: %q is not a duration such as 30s", text))
	}
	if asked == 0 {
		return limit, nil
	}
	return min(asked, limit), nil
}
