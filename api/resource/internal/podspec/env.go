package podspec

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

func validateEnv(env []corev1.EnvVar, volumes map[string]*corev1.VolumeSource, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for i, e := range env {
		at := path.Index(i)
		if e.Name == "" {
			errs = append(errs, field.Required(at.Child("name"), ""))
		} else {
			errs = append(errs, validate.Invalid(e.Name, validation.IsRelaxedEnvVarName(e.Name), at.Child("name"))...)
		}
		if e.ValueFrom != nil {
			errs = append(errs, validateEnvSource(e, volumes, at.Child("valueFrom"))...)
		}
	}
	return errs
}

var envFields = []string{
	"metadata.name", "metadata.namespace", "metadata.uid", "spec.nodeName", "spec.serviceAccountName",
	"status.hostIP", "status.hostIPs", "status.podIP", "status.podIPs",
}

func validateEnvSource(e corev1.EnvVar, volumes map[string]*corev1.VolumeSource, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	sources := 0
	if f := e.ValueFrom.FieldRef; f != nil {
		sources++
		errs = append(errs, validateFieldRef(f, envFields, path.Child("fieldRef"))...)
	}
	if r := e.ValueFrom.ResourceFieldRef; r != nil {
		sources++
		errs = append(errs, validateResourceFieldRef(r, path.Child("resourceFieldRef"))...)
	}
	if r := e.ValueFrom.ConfigMapKeyRef; r != nil {
		sources++
		errs = append(errs, validateKeyRef(r.Name, r.Key, path.Child("configMapKeyRef"))...)
	}
	if r := e.ValueFrom.SecretKeyRef; r != nil {
		sources++
		errs = append(errs, validateKeyRef(r.Name, r.Key, path.Child("secretKeyRef"))...)
	}
	if r := e.ValueFrom.FileKeyRef; r != nil {
		sources++
		errs = append(errs, validateFileKeyRef(r, volumes[r.VolumeName], path.Child("fileKeyRef"))...)
	}
	switch {
	case sources == 0:
		errs = append(errs, field.Invalid(path, "",
			"must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`"))
	case e.Value != "":
		errs = append(errs, field.Invalid(path, "", "may not be specified when `value` is not empty"))
	case sources > 1:
		errs = append(errs, field.Invalid(path, "", "may not have more than one field specified at a time"))
	}
	return errs
}

func validateKeyRef(name, key string, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	if name == "" {
		errs = append(errs, field.Required(path.Child("name"), ""))
	}
	if key == "" {
		return append(errs, field.Required(path.Child("key"), ""))
	}
	return append(errs, validate.Invalid(key, validation.IsConfigMapKey(key), path.Child("key"))...)
}

// validateFileKeyRef checks a reference to an env file. volume is nil if the pod has none of that name.
func validateFileKeyRef(r *corev1.FileKeySelector, volume *corev1.VolumeSource, path *field.Path) field.ErrorList {
	errs := validate.RequiredText(r.Key, path.Child("key"), validation.IsRelaxedEnvVarName)
	errs = append(errs, validate.Required(r.Path, path.Child("path"))...)
	// Kubernetes accepts a leading slash, which stands for the top of the volume.
	errs = append(errs, validate.RelativePath(strings.TrimLeft(r.Path, "/"), path.Child("path"))...)
	switch at := path.Child("volumeName"); {
	case r.VolumeName == "":
		errs = append(errs, field.Required(at, ""))
	case volume == nil:
		errs = append(errs, field.NotFound(at, r.VolumeName))
	case volume.EmptyDir == nil:
		errs = append(errs, field.Invalid(at, r.VolumeName, "must name an emptyDir volume"))
	}
	return errs
}

// validateFieldRef checks a downward API path: one of the known ones, or one annotation or label.
func validateFieldRef(f *corev1.ObjectFieldSelector, known []string, path *field.Path) field.ErrorList {
	at := path.Child("fieldPath")
	switch {
	case f.FieldPath == "":
		return field.ErrorList{field.Required(at, "")}
	case f.APIVersion != "v1":
		return field.ErrorList{field.NotSupported(path.Child("apiVersion"), f.APIVersion, []string{"v1"})}
	case slices.Contains(known, f.FieldPath):
		return nil
	}
	for _, prefix := range []string{"metadata.annotations['", "metadata.labels['"} {
		if key, ok := strings.CutPrefix(f.FieldPath, prefix); ok && strings.HasSuffix(key, "']") {
			key = strings.TrimSuffix(key, "']")
			return validate.Invalid(key, validation.IsQualifiedName(strings.ToLower(key)), at)
		}
	}
	return field.ErrorList{field.NotSupported(at, f.FieldPath, known)}
}

var resourceFields = []string{
	"limits.cpu", "limits.ephemeral-storage", "limits.memory",
	"requests.cpu", "requests.ephemeral-storage", "requests.memory",
}

func validateResourceFieldRef(r *corev1.ResourceFieldSelector, path *field.Path) field.ErrorList {
	if r.Resource == "" {
		return field.ErrorList{field.Required(path.Child("resource"), "")}
	}
	if strings.HasPrefix(r.Resource, "limits."+corev1.ResourceHugePagesPrefix) || strings.HasPrefix(r.Resource, "requests."+corev1.ResourceHugePagesPrefix) {
		return nil
	}
	return validate.OneOf(r.Resource, resourceFields, path.Child("resource"))
}

func validateEnvFrom(sources []corev1.EnvFromSource, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for i, source := range sources {
		at := path.Index(i)
		if source.Prefix != "" {
			errs = append(errs, validate.Invalid(source.Prefix, validation.IsRelaxedEnvVarName(source.Prefix), at.Child("prefix"))...)
		}
		switch {
		case source.ConfigMapRef != nil && source.SecretRef != nil:
			errs = append(errs, field.Invalid(at, "", "may not have more than one field specified at a time"))
		case source.ConfigMapRef != nil && source.ConfigMapRef.Name == "":
			errs = append(errs, field.Required(at.Child("configMapRef", "name"), ""))
		case source.SecretRef != nil && source.SecretRef.Name == "":
			errs = append(errs, field.Required(at.Child("secretRef", "name"), ""))
		case source.ConfigMapRef == nil && source.SecretRef == nil:
			errs = append(errs, field.Invalid(at, "", "must specify one of: `configMapRef` or `secretRef`"))
		}
	}
	return errs
}

// ValidateEnvReferences checks the names of the optional, or of the required, ConfigMaps and Secrets
// of a container's environment. No object can have an invalid name.
func ValidateEnvReferences(c *corev1.Container, optional bool, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	check := func(name string, isOptional *bool, at *field.Path) {
		if name != "" && ptr.Deref(isOptional, false) == optional {
			errs = append(errs, validate.Subdomain(name, at.Child("name"))...)
		}
	}
	for i, e := range c.Env {
		if e.ValueFrom == nil {
			continue
		}
		if r := e.ValueFrom.ConfigMapKeyRef; r != nil {
			check(r.Name, r.Optional, path.Child("env").Index(i).Child("valueFrom", "configMapKeyRef"))
		}
		if r := e.ValueFrom.SecretKeyRef; r != nil {
			check(r.Name, r.Optional, path.Child("env").Index(i).Child("valueFrom", "secretKeyRef"))
		}
	}
	for i, e := range c.EnvFrom {
		if r := e.ConfigMapRef; r != nil {
			check(r.Name, r.Optional, path.Child("envFrom").Index(i).Child("configMapRef"))
		}
		if r := e.SecretRef; r != nil {
			check(r.Name, r.Optional, path.Child("envFrom").Index(i).Child("secretRef"))
		}
	}
	return errs
}
