package resourcelist

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// ValidateContainerResourceName checks that a container may request the resource.
func ValidateContainerResourceName(name corev1.ResourceName, at *field.Path) field.ErrorList {
	errs := validate.Invalid(string(name), validation.IsQualifiedName(string(name)), at)
	standard := name == corev1.ResourceCPU || name == corev1.ResourceMemory || name == corev1.ResourceEphemeralStorage ||
		strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix)
	if len(errs) == 0 && IsNative(name) && !standard {
		errs = append(errs, field.Invalid(at, name, "must be a standard resource for containers"))
	}
	return errs
}

// ValidateQuantity rejects a negative amount, and a fraction of a pod or of an extended resource.
func ValidateQuantity(name corev1.ResourceName, quantity resource.Quantity, path *field.Path) field.ErrorList {
	if quantity.Sign() < 0 {
		return field.ErrorList{field.Invalid(path, quantity.String(), validate.NegativeMessage)}
	}
	if whole := !IsNative(name) || name == corev1.ResourcePods; whole && quantity.MilliValue()%1000 != 0 {
		return field.ErrorList{field.Invalid(path, quantity.String(), "must be an integer")}
	}
	return nil
}

// Validate checks the names and amounts of a list.
func Validate(list corev1.ResourceList, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for name, quantity := range list {
		at := path.Key(string(name))
		errs = append(errs, validate.Invalid(string(name), validation.IsQualifiedName(string(name)), at)...)
		errs = append(errs, ValidateQuantity(name, quantity, at)...)
	}
	return errs
}
