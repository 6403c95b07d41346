package resource

import (
	"slices"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// CSIStorageCapacities tell the scheduler how much a StorageClass can provision in a topology.
var CSIStorageCapacities = define(
	Kind{
		GVK: storagev1.SchemeGroupVersion.WithKind("CSIStorageCapacity"), Resource: "csistoragecapacities", Singular: "csistoragecapacity",
		Namespaced: true,
	},
	func() *storagev1.CSIStorageCapacity { return &storagev1.CSIStorageCapacity{} },
	func() runtime.Object { return &storagev1.CSIStorageCapacityList{} },
	strategy[*storagev1.CSIStorageCapacity]{
		validate: func(c *storagev1.CSIStorageCapacity) field.ErrorList {
			errs := metav1validation.ValidateLabelSelector(c.NodeTopology, metav1validation.LabelSelectorValidationOptions{}, field.NewPath("nodeTopology"))
			if c.Capacity != nil && c.Capacity.Sign() < 0 {
				errs = append(errs, field.Invalid(field.NewPath("capacity"), c.Capacity.String(), validate.NegativeMessage))
			}
			return append(errs, validate.RequiredSubdomain(c.StorageClassName, field.NewPath("storageClassName"))...)
		},
		validateUpdate: func(n, o *storagev1.CSIStorageCapacity) field.ErrorList {
			return slices.Concat(apivalidation.ValidateImmutableField(n.NodeTopology, o.NodeTopology, field.NewPath("nodeTopology")),
				apivalidation.ValidateImmutableField(n.StorageClassName, o.StorageClassName, field.NewPath("storageClassName")))
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("StorageClassName", "string", storagev1.CSIStorageCapacity{}.SwaggerDoc()["storageClassName"]),
			table.Column("Capacity", "string", storagev1.CSIStorageCapacity{}.SwaggerDoc()["capacity"]),
		},
		row: func(c *storagev1.CSIStorageCapacity, _ time.Time) []any {
			if c.Capacity == nil {
				return []any{c.Name, c.StorageClassName, table.Unset}
			}
			capacity := c.Capacity.DeepCopy() // String caches its result, and the object is shared
			return []any{c.Name, c.StorageClassName, capacity.String()}
		},
	},
)
