package resource

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// FinalizerAttributesClassInUse keeps a VolumeAttributesClass while a claim or volume names it.
const FinalizerAttributesClassInUse = "kubernetes.io/vac-protection"

// VolumeAttributesClasses hold the parameters that a CSI driver can change on an existing volume.
var VolumeAttributesClasses = define(
	Kind{
		GVK: storagev1.SchemeGroupVersion.WithKind("VolumeAttributesClass"), Resource: "volumeattributesclasses", Singular: "volumeattributesclass",
		ShortNames: []string{"vac"}, UnconditionalUpdate: true,
	},
	func() *storagev1.VolumeAttributesClass { return &storagev1.VolumeAttributesClass{} },
	func() runtime.Object { return &storagev1.VolumeAttributesClassList{} },
	strategy[*storagev1.VolumeAttributesClass]{
		create: func(c *storagev1.VolumeAttributesClass) { addFinalizer(c, FinalizerAttributesClassInUse) },
		validate: func(c *storagev1.VolumeAttributesClass) field.ErrorList {
			errs := validate.Required(c.DriverName, field.NewPath("driverName"))
			if errs == nil {
				errs = validate.Invalid(c.DriverName, validation.IsQualifiedName(strings.ToLower(c.DriverName)), field.NewPath("driverName"))
			}
			if len(c.Parameters) == 0 {
				errs = append(errs, field.Required(field.NewPath("parameters"), "must contain at least one key/value pair"))
			}
			return append(errs, validateParameters(c.Parameters, field.NewPath("parameters"))...)
		},
		validateUpdate: func(n, o *storagev1.VolumeAttributesClass) field.ErrorList {
			return slices.Concat(apivalidation.ValidateImmutableField(n.DriverName, o.DriverName, field.NewPath("driverName")),
				apivalidation.ValidateImmutableField(n.Parameters, o.Parameters, field.NewPath("parameters")))
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("DriverName", "string", storagev1.VolumeAttributesClass{}.SwaggerDoc()["driverName"]),
			table.AgeColumn,
		},
		row: func(c *storagev1.VolumeAttributesClass, now time.Time) []any {
			return []any{c.Name, c.DriverName, table.Age(c.CreationTimestamp, now)}
		},
	},
)

// AttributesClassesOf lists the VolumeAttributesClasses that a claim requests, has, or is changing to.
func AttributesClassesOf(c *corev1.PersistentVolumeClaim) []string {
	names := []string{ptr.Deref(c.Spec.VolumeAttributesClassName, ""), ptr.Deref(c.Status.CurrentVolumeAttributesClassName, "")}
	if m := c.Status.ModifyVolumeStatus; m != nil {
		names = append(names, m.TargetVolumeAttributesClassName)
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}
