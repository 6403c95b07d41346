package volumespec

import (
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var specPath = field.NewPath("spec")

const maxDriverName = 63

// ValidateDriverName checks the name of a CSI driver.
func ValidateDriverName(name string, path *field.Path) field.ErrorList {
	if len(name) > maxDriverName {
		return field.ErrorList{field.TooLong(path, "", maxDriverName)}
	}
	return validate.RequiredSubdomain(strings.ToLower(name), path)
}

// ValidateInlineCSI checks a CSI volume in a pod.
func ValidateInlineCSI(c *corev1.CSIVolumeSource, path *field.Path) field.ErrorList {
	errs := ValidateDriverName(c.Driver, path.Child("driver"))
	if ref := c.NodePublishSecretRef; ref != nil {
		errs = append(errs, validate.RequiredSubdomain(ref.Name, path.Child("nodePublishSecretRef", "name"))...)
	}
	return errs
}

// ValidatePersistentCSI checks spec.csi, and the fields that only a CSI volume may have.
func ValidatePersistentCSI(s *corev1.PersistentVolumeSpec) (errs field.ErrorList) {
	c, path := s.CSI, specPath.Child("csi")
	if name := s.VolumeAttributesClassName; name != nil && c != nil {
		errs = validate.RequiredSubdomain(*name, specPath.Child("volumeAttributesClassName"))
	} else if ptr.Deref(name, "") != "" {
		errs = append(errs, field.Required(path, "has to be specified when using volumeAttributesClassName"))
	}
	if c == nil {
		if IsBlock(s.VolumeMode) && (s.Local == nil || !strings.HasPrefix(s.Local.Path, "/")) {
			errs = append(errs, field.Forbidden(specPath.Child("volumeMode"), "Block needs a csi volume, or a local one with the absolute path of a device"))
		}
		return errs
	}
	secret := func(ref *corev1.SecretReference, name string) field.ErrorList {
		if ref == nil {
			return nil
		}
		return append(validate.RequiredSubdomain(ref.Name, path.Child(name, "name")),
			validate.Invalid(ref.Namespace, validation.IsDNS1123Label(ref.Namespace), path.Child(name, "namespace"))...)
	}
	return slices.Concat(errs, ValidateDriverName(c.Driver, path.Child("driver")), validate.Required(c.VolumeHandle, path.Child("volumeHandle")),
		secret(c.ControllerPublishSecretRef, "controllerPublishSecretRef"), secret(c.ControllerExpandSecretRef, "controllerExpandSecretRef"),
		secret(c.NodeStageSecretRef, "nodeStageSecretRef"), secret(c.NodePublishSecretRef, "nodePublishSecretRef"), secret(c.NodeExpandSecretRef, "nodeExpandSecretRef"))
}

// ValidateHostPath checks a hostPath source.
func ValidateHostPath(h *corev1.HostPathVolumeSource, path *field.Path) field.ErrorList {
	if h.Path == "" {
		return field.ErrorList{field.Required(path.Child("path"), "")}
	}
	var errs field.ErrorList
	if slices.Contains(strings.Split(h.Path, "/"), "..") {
		errs = append(errs, field.Invalid(path.Child("path"), h.Path, "must not contain '..'"))
	}
	if h.Type != nil {
		errs = append(errs, validate.OneOf(*h.Type, []corev1.HostPathType{
			corev1.HostPathUnset, corev1.HostPathBlockDev, corev1.HostPathCharDev, corev1.HostPathDirectory,
			corev1.HostPathDirectoryOrCreate, corev1.HostPathFile, corev1.HostPathFileOrCreate, corev1.HostPathSocket,
		}, path.Child("type"))...)
	}
	return errs
}

// ValidateNFS checks an NFS source.
func ValidateNFS(n *corev1.NFSVolumeSource, path *field.Path) field.ErrorList {
	errs := validate.Required(n.Server, path.Child("server"))
	if strings.ContainsAny(n.Server, ", \t\n\x00") {
		errs = append(errs, field.Invalid(path.Child("server"), n.Server, "must be a hostname or an IP address"))
	}
	switch {
	case n.Path == "":
		errs = append(errs, field.Required(path.Child("path"), ""))
	case !filepath.IsAbs(n.Path):
		errs = append(errs, field.Invalid(path.Child("path"), n.Path, "must be an absolute path"))
	}
	return errs
}

// ValidateTokenLifetime checks the expirationSeconds of a token for a projected or CSI volume.
func ValidateTokenLifetime(seconds *int64, path *field.Path) field.ErrorList {
	switch {
	case seconds == nil:
	case *seconds < 10*60:
		return field.ErrorList{field.Invalid(path, *seconds, "may not specify a duration less than 10 minutes")}
	case *seconds > 1<<32:
		return field.ErrorList{field.Invalid(path, *seconds, "may not specify a duration larger than 2^32 seconds")}
	}
	return nil
}
