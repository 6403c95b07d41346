package resource

import (
	"strings"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/api/resource/internal/volumespec"
)

var driverDoc = storagev1.CSIDriverSpec{}.SwaggerDoc()

// CSIDrivers say how controllers and agents treat the volumes of each CSI driver.
var CSIDrivers = define(
	Kind{GVK: storagev1.SchemeGroupVersion.WithKind("CSIDriver"), Resource: "csidrivers", Singular: "csidriver"},
	func() *storagev1.CSIDriver { return &storagev1.CSIDriver{} },
	func() runtime.Object { return &storagev1.CSIDriverList{} },
	strategy[*storagev1.CSIDriver]{
		defaults: defaultDriver,
		update: func(n, o *storagev1.CSIDriver) { // as in Kubernetes, the generation starts at 0
			if !apiequality.Semantic.DeepEqual(n.Spec, o.Spec) {
				n.Generation++
			}
		},
		validate: validateDriver,
		validateUpdate: func(n, o *storagev1.CSIDriver) field.ErrorList {
			return append(apivalidation.ValidateImmutableField(n.Spec.AttachRequired, o.Spec.AttachRequired, specPath.Child("attachRequired")),
				apivalidation.ValidateImmutableField(n.Spec.VolumeLifecycleModes, o.Spec.VolumeLifecycleModes, specPath.Child("volumeLifecycleModes"))...)
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("AttachRequired", "boolean", driverDoc["attachRequired"]),
			table.Column("PodInfoOnMount", "boolean", driverDoc["podInfoOnMount"]),
			table.Column("StorageCapacity", "boolean", driverDoc["storageCapacity"]),
			table.Column("TokenRequests", "string", driverDoc["tokenRequests"]),
			table.Column("RequiresRepublish", "boolean", driverDoc["requiresRepublish"]),
			table.Column("Modes", "string", driverDoc["volumeLifecycleModes"]),
			table.AgeColumn,
		},
		row: driverRow,
	},
)

func defaultDriver(d *storagev1.CSIDriver) {
	s := &d.Spec
	defaults.Value(&s.AttachRequired, new(true))
	defaults.Value(&s.PodInfoOnMount, new(false))
	defaults.Value(&s.StorageCapacity, new(false))
	defaults.Value(&s.RequiresRepublish, new(false))
	defaults.Value(&s.SELinuxMount, new(false))
	defaults.Value(&s.FSGroupPolicy, new(storagev1.ReadWriteOnceWithFSTypeFSGroupPolicy))
	if len(s.VolumeLifecycleModes) == 0 {
		s.VolumeLifecycleModes = []storagev1.VolumeLifecycleMode{storagev1.VolumeLifecyclePersistent}
	}
}

func validateDriver(d *storagev1.CSIDriver) field.ErrorList {
	s, tokens := &d.Spec, specPath.Child("tokenRequests")
	errs := validate.OptionalOneOf(s.FSGroupPolicy, specPath.Child("fsGroupPolicy"),
		storagev1.FileFSGroupPolicy, storagev1.NoneFSGroupPolicy, storagev1.ReadWriteOnceWithFSTypeFSGroupPolicy)
	for _, mode := range s.VolumeLifecycleModes {
		errs = append(errs, validate.OptionalOneOf(&mode, specPath.Child("volumeLifecycleModes"), storagev1.VolumeLifecyclePersistent, storagev1.VolumeLifecycleEphemeral)...)
	}
	errs = append(errs, validate.Unique(s.TokenRequests, func(t storagev1.TokenRequest) string { return t.Audience }, tokens)...)
	for i, t := range s.TokenRequests {
		errs = append(errs, volumespec.ValidateTokenLifetime(t.ExpirationSeconds, tokens.Index(i).Child("expirationSeconds"))...)
	}
	if s.ServiceAccountTokenInSecrets != nil && len(s.TokenRequests) == 0 {
		errs = append(errs, field.Invalid(specPath.Child("serviceAccountTokenInSecrets"), *s.ServiceAccountTokenInSecrets, "may only be set with tokenRequests"))
	}
	if period := s.NodeAllocatableUpdatePeriodSeconds; period != nil && *period < 10 {
		errs = append(errs, field.Invalid(specPath.Child("nodeAllocatableUpdatePeriodSeconds"), *period, "must be greater than or equal to 10 seconds"))
	}
	return errs
}

func driverRow(d *storagev1.CSIDriver, now time.Time) []any {
	s := &d.Spec
	var audiences, modes []string
	for _, t := range s.TokenRequests {
		audiences = append(audiences, t.Audience)
	}
	for _, mode := range s.VolumeLifecycleModes {
		modes = append(modes, string(mode))
	}
	return []any{
		d.Name, ptr.Deref(s.AttachRequired, true), ptr.Deref(s.PodInfoOnMount, false), ptr.Deref(s.StorageCapacity, false),
		table.List(audiences, len(audiences)), ptr.Deref(s.RequiresRepublish, false), table.OrNone(strings.Join(modes, ",")), table.Age(d.CreationTimestamp, now),
	}
}
