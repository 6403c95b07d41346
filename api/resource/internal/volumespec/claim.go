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

func DefaultClaimSpec(s *corev1.PersistentVolumeClaimSpec) {
	if s.VolumeMode == nil {
		s.VolumeMode = ptr.To(corev1.PersistentVolumeFilesystem)
	}
	resourcelist.DefaultResourceList(s.Resources.Limits)
	resourcelist.DefaultResourceList(s.Resources.Requests)
}

// ValidateClaimSpec checks that of a claim, or of a template for one.
func ValidateClaimSpec(s *corev1.PersistentVolumeClaimSpec, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	if len(s.AccessModes) == 0 {
		errs = append(errs, field.Required(path.Child("accessModes"), "at least 1 access mode is required"))
	}
	errs = append(errs, ValidateAccessModes(s.AccessModes, path.Child("accessModes"))...)
	errs = append(errs, metav1validation.ValidateLabelSelector(s.Selector, metav1validation.LabelSelectorValidationOptions{}, path.Child("selector"))...)
	errs = append(errs, ValidateStorageSize(s.Resources.Requests, path.Child("resources"))...)
	errs = append(errs, ValidateStorageClassName(ptr.Deref(s.StorageClassName, ""), path.Child("storageClassName"))...)
	errs = append(errs, ValidateStorageClassName(ptr.Deref(s.VolumeAttributesClassName, ""), path.Child("volumeAttributesClassName"))...)
	errs = append(errs, validateDataSource(s, path)...)
	return append(errs, validate.ValidateOneOf(ptr.Deref(s.VolumeMode, ""), []corev1.PersistentVolumeMode{
		corev1.PersistentVolumeBlock, corev1.PersistentVolumeFilesystem,
	}, path.Child("volumeMode"))...)
}

func ValidateAccessModes(modes []corev1.PersistentVolumeAccessMode, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for i, mode := range modes {
		errs = append(errs, validate.ValidateOneOf(mode, []corev1.PersistentVolumeAccessMode{
			corev1.ReadOnlyMany, corev1.ReadWriteMany, corev1.ReadWriteOnce, corev1.ReadWriteOncePod,
		}, path.Index(i))...)
	}
	if len(modes) > 1 && slices.Contains(modes, corev1.ReadWriteOncePod) {
		errs = append(errs, field.Forbidden(path, "may not use ReadWriteOncePod with other access modes"))
	}
	return errs
}

// ValidateStorageSize checks the one resource of a claim or a volume.
func ValidateStorageSize(list corev1.ResourceList, path *field.Path) field.ErrorList {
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

func ValidateStorageClassName(name string, path *field.Path) field.ErrorList {
	if name == "" {
		return nil
	}
	return validate.ValidateStrings(name, apivalidation.NameIsDNSSubdomain(name, false), path)
}

func IsBlock(mode *corev1.PersistentVolumeMode) bool {
	return ptr.Deref(mode, "") == corev1.PersistentVolumeBlock
}
