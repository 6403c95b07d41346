package podspec

import (
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/api/resource/internal/volumespec"
)

// MaxClaims limits the claims that are created for one pod from templates.
const MaxClaims = 100

// validateVolumes returns the volumes by name for the mounts to be checked
// against.
func validateVolumes(list []corev1.Volume, path *field.Path) (map[string]*corev1.VolumeSource, field.ErrorList) {
	var errs field.ErrorList
	volumes, claims := map[string]*corev1.VolumeSource{}, 0
	for i := range list {
		v, at := &list[i], path.Index(i)
		switch {
		case v.Name == "":
			errs = append(errs, field.Required(at.Child("name"), ""))
		case volumes[v.Name] != nil:
			errs = append(errs, field.Duplicate(at.Child("name"), v.Name))
		default:
			errs = append(errs, validate.Invalid(v.Name, validation.IsDNS1123Label(v.Name), at.Child("name"))...)
		}
		if v.Ephemeral != nil {
			claims++
		}
		volumes[v.Name] = &v.VolumeSource
		errs = append(errs, validateVolumeSource(&v.VolumeSource, at)...)
	}
	if claims > MaxClaims {
		errs = append(errs, field.TooMany(path, claims, MaxClaims))
	}
	return volumes, errs
}

func validateVolumeSource(s *corev1.VolumeSource, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	if found := validate.SetFields(reflect.ValueOf(s).Elem()); len(found) == 0 {
		errs = append(errs, field.Required(path, "must specify a volume type"))
	} else {
		for _, name := range found[1:] {
			errs = append(errs, field.Forbidden(path.Child(name), "may not specify more than 1 volume type"))
		}
	}
	if e := s.EmptyDir; e != nil {
		if !isHugePagesMedium(e.Medium) {
			errs = append(errs, validate.OneOf(e.Medium, []corev1.StorageMedium{corev1.StorageMediumDefault, corev1.StorageMediumMemory, corev1.StorageMediumHugePages}, path.Child("emptyDir", "medium"))...)
		}
		if e.Mode != nil && (*e.Mode < 0 || *e.Mode > 0o1777) {
			errs = append(errs, field.Invalid(path.Child("emptyDir", "mode"), *e.Mode, "must be a number between 0 and 01777 (octal), both inclusive"))
		}
		if e.SizeLimit != nil && e.SizeLimit.Sign() < 0 {
			errs = append(errs, field.Forbidden(path.Child("emptyDir", "sizeLimit"), "SizeLimit field must be a valid resource quantity"))
		}
	}
	if s.HostPath != nil {
		errs = append(errs, volumespec.ValidateHostPath(s.HostPath, path.Child("hostPath"))...)
	}
	if c := s.ConfigMap; c != nil {
		at := path.Child("configMap")
		errs = append(errs, validate.Required(c.Name, at.Child("name"))...)
		errs = append(errs, validateMode(c.DefaultMode, at.Child("defaultMode"))...)
		errs = append(errs, validateOwner(c.DefaultUser, at.Child("defaultUser"))...)
		errs = append(errs, validateItems(c.Items, at.Child("items"))...)
	}
	if c := s.Secret; c != nil {
		at := path.Child("secret")
		errs = append(errs, validate.Required(c.SecretName, at.Child("secretName"))...)
		errs = append(errs, validateMode(c.DefaultMode, at.Child("defaultMode"))...)
		errs = append(errs, validateOwner(c.DefaultUser, at.Child("defaultUser"))...)
		errs = append(errs, validateItems(c.Items, at.Child("items"))...)
	}
	if d := s.DownwardAPI; d != nil {
		at := path.Child("downwardAPI")
		errs = append(errs, validateMode(d.DefaultMode, at.Child("defaultMode"))...)
		errs = append(errs, validateOwner(d.DefaultUser, at.Child("defaultUser"))...)
		errs = append(errs, validateDownwardItems(d.Items, at.Child("items"))...)
	}
	if c := s.PersistentVolumeClaim; c != nil {
		errs = append(errs, validate.Required(c.ClaimName, path.Child("persistentVolumeClaim", "claimName"))...)
	}
	if e := s.Ephemeral; e != nil {
		at := path.Child("ephemeral", "volumeClaimTemplate")
		if e.VolumeClaimTemplate == nil {
			errs = append(errs, field.Required(at, ""))
		} else {
			errs = append(errs, volumespec.ValidateClaim(&e.VolumeClaimTemplate.Spec, at.Child("spec"))...)
		}
	}
	if s.CSI != nil {
		errs = append(errs, volumespec.ValidateInlineCSI(s.CSI, path.Child("csi"))...)
	}
	if s.Image != nil {
		errs = append(errs, validate.OneOf(s.Image.PullPolicy, []corev1.PullPolicy{corev1.PullAlways, corev1.PullIfNotPresent, corev1.PullNever}, path.Child("image", "pullPolicy"))...)
	}
	if s.NFS != nil {
		errs = append(errs, volumespec.ValidateNFS(s.NFS, path.Child("nfs"))...)
	}
	if s.Projected != nil {
		errs = append(errs, validateProjected(s.Projected, path.Child("projected"))...)
	}
	return errs
}

func validateMode(mode *int32, path *field.Path) field.ErrorList {
	if mode != nil && (*mode < 0 || *mode > 0o777) {
		return field.ErrorList{field.Invalid(path, *mode, "must be a number between 0 and 0777 (octal), both inclusive")}
	}
	return nil
}

func validateOwner(user *int64, path *field.Path) field.ErrorList {
	if user == nil {
		return nil
	}
	return validate.InvalidInt(*user, validation.IsValidUserID(*user), path)
}

func validateItems(items []corev1.KeyToPath, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for i, item := range items {
		at := path.Index(i)
		errs = append(errs, validate.Required(item.Key, at.Child("key"))...)
		errs = append(errs, validateFilePath(item.Path, at.Child("path"))...)
		errs = append(errs, validateMode(item.Mode, at.Child("mode"))...)
		errs = append(errs, validateOwner(item.User, at.Child("user"))...)
	}
	return errs
}

// validateFilePath checks the path of a file within a volume.
func validateFilePath(p string, path *field.Path) field.ErrorList {
	if p == "" {
		return field.ErrorList{field.Required(path, "")}
	}
	errs := validate.RelativePath(p, path)
	if len(errs) == 0 && strings.HasPrefix(p, "..") {
		errs = append(errs, field.Invalid(path, p, "must not start with '..'"))
	}
	return errs
}

var downwardFields = []string{"metadata.name", "metadata.namespace", "metadata.uid", "metadata.annotations", "metadata.labels"}

func validateDownwardItems(items []corev1.DownwardAPIVolumeFile, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for i, item := range items {
		at := path.Index(i)
		errs = append(errs, validateFilePath(item.Path, at.Child("path"))...)
		errs = append(errs, validateMode(item.Mode, at.Child("mode"))...)
		errs = append(errs, validateOwner(item.User, at.Child("user"))...)
		switch {
		case item.FieldRef != nil && item.ResourceFieldRef != nil:
			errs = append(errs, field.Invalid(at, "resource", "fieldRef and resourceFieldRef can not be specified simultaneously"))
		case item.FieldRef != nil:
			errs = append(errs, validateFieldRef(item.FieldRef, downwardFields, at.Child("fieldRef"))...)
		case item.ResourceFieldRef != nil:
			errs = append(errs, validate.Required(item.ResourceFieldRef.ContainerName, at.Child("resourceFieldRef", "containerName"))...)
			errs = append(errs, validateResourceFieldRef(item.ResourceFieldRef, at.Child("resourceFieldRef"))...)
		default:
			errs = append(errs, field.Required(at, "fieldRef or resourceFieldRef is required"))
		}
	}
	return errs
}

func validateProjected(p *corev1.ProjectedVolumeSource, path *field.Path) field.ErrorList {
	errs := validateMode(p.DefaultMode, path.Child("defaultMode"))
	errs = append(errs, validateOwner(p.DefaultUser, path.Child("defaultUser"))...)
	for i, source := range p.Sources {
		at := path.Child("sources").Index(i)
		if s := source.Secret; s != nil {
			errs = append(errs, validate.Required(s.Name, at.Child("secret", "name"))...)
			errs = append(errs, validateItems(s.Items, at.Child("secret", "items"))...)
		}
		if c := source.ConfigMap; c != nil {
			errs = append(errs, validate.Required(c.Name, at.Child("configMap", "name"))...)
			errs = append(errs, validateItems(c.Items, at.Child("configMap", "items"))...)
		}
		if d := source.DownwardAPI; d != nil {
			errs = append(errs, validateDownwardItems(d.Items, at.Child("downwardAPI", "items"))...)
		}
		if t := source.ServiceAccountToken; t != nil {
			errs = append(errs, validateFilePath(t.Path, at.Child("serviceAccountToken", "path"))...)
			errs = append(errs, validateOwner(t.User, at.Child("serviceAccountToken", "user"))...)
			errs = append(errs, volumespec.ValidateTokenLifetime(t.ExpirationSeconds, at.Child("serviceAccountToken", "expirationSeconds"))...)
		}
	}
	return errs
}

func validateMounts(c *corev1.Container, volumes map[string]*corev1.VolumeSource, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	points := sets.New[string]()
	for i, m := range c.VolumeMounts {
		at := path.Child("volumeMounts").Index(i)
		if m.Name == "" {
			errs = append(errs, field.Required(at.Child("name"), ""))
		} else if volumes[m.Name] == nil {
			errs = append(errs, field.NotFound(at.Child("name"), m.Name))
		}
		if m.MountPath == "" {
			errs = append(errs, field.Required(at.Child("mountPath"), ""))
		} else if points.Has(m.MountPath) {
			errs = append(errs, field.Invalid(at.Child("mountPath"), m.MountPath, "must be unique"))
		}
		points.Insert(m.MountPath)
		if m.SubPath != "" && m.SubPathExpr != "" {
			errs = append(errs, field.Invalid(at.Child("subPathExpr"), m.SubPathExpr, "subPathExpr and subPath are mutually exclusive"))
		}
		if m.SubPath != "" {
			errs = append(errs, validate.RelativePath(m.SubPath, at.Child("subPath"))...)
		}
		if m.SubPathExpr != "" {
			errs = append(errs, validate.RelativePath(m.SubPathExpr, at.Child("subPathExpr"))...)
		}
		if r := m.RecursiveReadOnly; r != nil {
			errs = append(errs, validate.OneOf(*r, []corev1.RecursiveReadOnlyMode{
				corev1.RecursiveReadOnlyDisabled, corev1.RecursiveReadOnlyEnabled, corev1.RecursiveReadOnlyIfPossible,
			}, at.Child("recursiveReadOnly"))...)
			if !m.ReadOnly && *r != corev1.RecursiveReadOnlyDisabled {
				errs = append(errs, field.Forbidden(at.Child("recursiveReadOnly"), "may only be specified when readOnly is true"))
			}
		}
		if len(m.BindMountOptions) > 0 {
			errs = append(errs, validateBindOptions(&m, volumes[m.Name], at.Child("bindMountOptions"))...)
		}
		if m.MountPropagation == nil {
			continue
		}
		errs = append(errs, validate.OneOf(*m.MountPropagation, []corev1.MountPropagationMode{
			corev1.MountPropagationBidirectional, corev1.MountPropagationHostToContainer, corev1.MountPropagationNone,
		}, at.Child("mountPropagation"))...)
		privileged := c.SecurityContext != nil && c.SecurityContext.Privileged != nil && *c.SecurityContext.Privileged
		if *m.MountPropagation == corev1.MountPropagationBidirectional && !privileged {
			errs = append(errs, field.Forbidden(at.Child("mountPropagation"), "Bidirectional mount propagation is available only to privileged containers"))
		}
	}
	return errs
}

// validateBindOptions checks bindMountOptions. volume is nil if the pod lacks it.
func validateBindOptions(m *corev1.VolumeMount, volume *corev1.VolumeSource, path *field.Path) field.ErrorList {
	errs := validate.Unique(m.BindMountOptions, validate.Identity, path)
	known := []corev1.BindMountOption{corev1.BindMountOptionNoDev, corev1.BindMountOptionNoExec, corev1.BindMountOptionNoSUID}
	for i, option := range m.BindMountOptions {
		errs = append(errs, validate.OneOf(corev1.BindMountOption(option), known, path.Index(i))...)
	}
	if volume != nil && volume.Image != nil {
		errs = append(errs, field.Invalid(path, m.BindMountOptions, "bindMountOptions may not be used with image volumes"))
	}
	return errs
}

func validateDevices(c *corev1.Container, volumes map[string]*corev1.VolumeSource, path *field.Path) (errs field.ErrorList) {
	if len(c.VolumeDevices) == 0 {
		return nil
	}
	const unique = "must be unique among volumeDevices and volumeMounts"
	names, paths := sets.New[string](), sets.New[string]()
	for _, m := range c.VolumeMounts {
		names.Insert(m.Name)
		paths.Insert(m.MountPath)
	}
	for i, d := range c.VolumeDevices {
		at := path.Child("volumeDevices").Index(i)
		switch source, at := volumes[d.Name], at.Child("name"); {
		case d.Name == "":
			errs = append(errs, field.Required(at, ""))
		case source == nil:
			errs = append(errs, field.NotFound(at, d.Name))
		case source.PersistentVolumeClaim == nil && source.Ephemeral == nil:
			errs = append(errs, field.Invalid(at, d.Name, "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode"))
		case names.Has(d.Name):
			errs = append(errs, field.Invalid(at, d.Name, unique))
		}
		switch at := at.Child("devicePath"); {
		case d.DevicePath == "":
			errs = append(errs, field.Required(at, ""))
		case slices.Contains(strings.Split(d.DevicePath, "/"), ".."):
			errs = append(errs, field.Invalid(at, d.DevicePath, "must not contain '..'"))
		case paths.Has(d.DevicePath):
			errs = append(errs, field.Invalid(at, d.DevicePath, unique))
		}
		names.Insert(d.Name)
		paths.Insert(d.DevicePath)
	}
	return errs
}
