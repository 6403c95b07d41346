package resource

import (
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var limitRangeKind = define(
	Kind{
		GVK: corev1.SchemeGroupVersion.WithKind("LimitRange"), Resource: "limitranges", Singular: "limitrange",
		ShortNames: []string{"limits"}, Namespaced: true, UnconditionalUpdate: true, CreateOnUpdate: true,
	},
	func() *corev1.LimitRange { return &corev1.LimitRange{} },
	func() runtime.Object { return &corev1.LimitRangeList{} },
	strategy[*corev1.LimitRange]{
		defaults: defaultLimitRange,
		validate: validateLimitRange,
		columns:  []metav1.TableColumnDefinition{table.NameColumn, table.CreatedColumn},
		row: func(l *corev1.LimitRange, _ time.Time) []any {
			return []any{l.Name, table.CreatedAt(l)}
		},
	},
)

// defaultLimitRange derives the defaults of containers: the limit from the maximum, and the request
// from the limit or else the minimum.
func defaultLimitRange(l *corev1.LimitRange) {
	for i := range l.Spec.Limits {
		item := &l.Spec.Limits[i]
		for _, list := range []corev1.ResourceList{item.Min, item.Max, item.Default, item.DefaultRequest, item.MaxLimitRequestRatio} {
			resourcelist.Round(list)
		}
		if item.Type != corev1.LimitTypeContainer {
			continue
		}
		resourcelist.Fill(&item.Default, item.Max)
		resourcelist.Fill(&item.DefaultRequest, item.Default)
		resourcelist.Fill(&item.DefaultRequest, item.Min)
	}
}

func validateLimitRange(l *corev1.LimitRange) field.ErrorList {
	var errs field.ErrorList
	seen := map[corev1.LimitType]bool{}
	for i := range l.Spec.Limits {
		item, at := &l.Spec.Limits[i], specPath.Child("limits").Index(i)
		errs = append(errs, validate.OneOf(item.Type, []corev1.LimitType{corev1.LimitTypeContainer, corev1.LimitTypePod, corev1.LimitTypePersistentVolumeClaim}, at.Child("type"))...)
		if seen[item.Type] {
			errs = append(errs, field.Duplicate(at.Child("type"), item.Type))
		}
		seen[item.Type] = true
		if item.Type != corev1.LimitTypeContainer {
			errs = append(errs, validateNonContainerLimit(item, at)...)
		}
		errs = append(errs, validateLimitOrder(item, at)...)
	}
	return errs
}

// validateNonContainerLimit checks an item of type Pod or PersistentVolumeClaim, which cannot have defaults.
func validateNonContainerLimit(item *corev1.LimitRangeItem, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	forbid := func(name string, list corev1.ResourceList) {
		if len(list) > 0 {
			errs = append(errs, field.Forbidden(at.Child(name), fmt.Sprintf("may not be specified when `type` is '%s'", item.Type)))
		}
	}
	forbid("default", item.Default)
	forbid("defaultRequest", item.DefaultRequest)
	if item.Type != corev1.LimitTypePersistentVolumeClaim {
		return errs
	}
	forbid("maxLimitRequestRatio", item.MaxLimitRequestRatio)
	if _, hasMin := item.Min[corev1.ResourceStorage]; !hasMin {
		if _, hasMax := item.Max[corev1.ResourceStorage]; !hasMax {
			errs = append(errs, field.Required(at, "either minimum or maximum storage value is required, but neither was provided"))
		}
	}
	return errs
}

// validateLimitOrder checks that min <= defaultRequest <= default <= max.
func validateLimitOrder(item *corev1.LimitRangeItem, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	rising := []struct {
		name string
		list corev1.ResourceList
	}{{"min", item.Min}, {"defaultRequest", item.DefaultRequest}, {"default", item.Default}, {"max", item.Max}}
	for i, upper := range rising {
		for _, name := range slices.Sorted(maps.Keys(upper.list)) {
			quantity, path := upper.list[name], at.Child(upper.name).Key(string(name))
			errs = append(errs, validate.Invalid(string(name), validation.IsQualifiedName(string(name)), path)...)
			errs = append(errs, resourcelist.ValidateQuantity(name, quantity, path)...)
			for _, lower := range rising[:i] {
				if minimum, ok := lower.list[name]; ok && minimum.Cmp(quantity) > 0 {
					errs = append(errs, field.Invalid(at.Child(lower.name).Key(string(name)), minimum.String(),
						fmt.Sprintf("%s value %s is greater than %s value %s", lower.name, minimum.String(), upper.name, quantity.String())))
				}
			}
		}
	}
	for name, ratio := range item.MaxLimitRequestRatio {
		if ratio.AsApproximateFloat64() < 1 {
			errs = append(errs, field.Invalid(at.Child("maxLimitRequestRatio").Key(string(name)), ratio.String(), "ratio "+ratio.String()+" is less than 1"))
		}
	}
	return errs
}
