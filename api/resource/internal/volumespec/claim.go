package volumespec

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// DefaultClaim sets the defaults of the spec of a claim or a claim template.
func DefaultClaim(s *corev1.PersistentVolumeClaimSpec) {
	if s.VolumeMode == nil {
		s.VolumeMode = ptr.To(corev1.PersistentVolumeFilesystem)
	}
	resourcelist.Round(s.Resources.Limits)
	resourcelist.Round(s.Resources.Requests)
}

// ValidateClaim checks the spec of a claim or a claim template.
func ValidateClaim(s *corev1.PersistentVolumeClaimSpec, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	if len(s.AccessModes) == 0 {
		errs = append(errs, field.Required(path.Child("accessModes"), "at least 1 access mode is required"))
	}
	errs = append(errs, ValidateAccessModes(s.AccessModes, path.Child("accessModes"))...)
	errs = append(errs, metav1validation.ValidateLabelSelector(s.Selector, metav1validation.LabelSelectorValidationOptions{}, path.Child("selector"))...)
	errs = append(errs, ValidateSize(s.Resources.Requests, path.Child("resources"))...)
	errs = append(errs, ValidateClassName(ptr.Deref(s.StorageClassName, ""), path.Child("storageClassName"))...)
	errs = append(errs, ValidateClassName(ptr.Deref(s.VolumeAttributesClassName, ""), path.Child("volumeAttributesClassName"))...)
	errs = append(errs, validateDataSource(s, path)...)
	return append(errs, validate.OneOf(ptr.Deref(s.VolumeMode, ""), []corev1.PersistentVolumeMode{
		corev1.PersistentVolumeBlock, corev1.PersistentVolumeFilesystem,
	}, path.Child("volumeMode"))...)
}

// ValidateAccessModes checks the access modes of a claim or a volume.
func ValidateAccessModes(modes []corev1.PersistentVolumeAccessMode, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for i, mode := range modes {
		errs = append(errs, validate.OneOf(mode, []corev1.PersistentVolumeAccessMode{
			corev1.ReadOnlyMany, corev1.ReadWriteMany, corev1.ReadWriteOnce, corev1.ReadWriteOncePod,
		}, path.Index(i))...)
	}
	if len(modes) > 1 && slices.Contains(modes, corev1.ReadWriteOncePod) {
		errs = append(errs, field.Forbidden(path, "may not use ReadWriteOncePod with other access modes"))
	}
	return errs
}

// ValidateSize requires a positive amount of storage.
func ValidateSize(list corev1.ResourceList, path *field.Path) field.ErrorList {
	size, ok := list[corev1.ResourceStorage]
	at := path.Key(string(corev1.ResourceStorage))
	if !ok {
		return field.ErrorList{field.Required(at, "")}
	}
	if size.Sign() <= 0 {
		return field.ErrorList{field.Invalid(at, size.String(), "must be greater than zero")}
	}
	return nil
}

// ValidateClassName checks the optional name of a StorageClass or a VolumeAttributesClass.
func ValidateClassName(name string, path *field.Path) field.ErrorList {
	if name == "" {
		return nil
	}
	return validate.Invalid(name, apivalidation.NameIsDNSSubdomain(name, false), path)
}

// IsBlock reports whether a volume mode is Block.
func IsBlock(mode *corev1.PersistentVolumeMode) bool {
	return ptr.Deref(mode, "") == corev1.PersistentVolumeBlock
}
