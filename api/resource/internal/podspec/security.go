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

func validateIDs(user, group *int64, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	if user != nil {
		errs = append(errs, validate.InvalidInt(*user, validation.IsValidUserID(*user), path.Child("runAsUser"))...)
	}
	if group != nil {
		errs = append(errs, validate.InvalidInt(*group, validation.IsValidGroupID(*group), path.Child("runAsGroup"))...)
	}
	return errs
}

func validateContainerSecurity(c *corev1.SecurityContext, path *field.Path) field.ErrorList {
	if c == nil {
		return nil
	}
	errs := validateIDs(c.RunAsUser, c.RunAsGroup, path)
	errs = append(errs, validateSeccomp(c.SeccompProfile, path.Child("seccompProfile"))...)
	errs = append(errs, validateAppArmor(c.AppArmorProfile, path)...)
	if c.ProcMount != nil {
		errs = append(errs, validate.OneOf(*c.ProcMount, []corev1.ProcMountType{corev1.DefaultProcMount, corev1.UnmaskedProcMount}, path.Child("procMount"))...)
	}
	errs = append(errs, validateCgroupOptions(c, path)...)
	if c.AllowPrivilegeEscalation == nil || *c.AllowPrivilegeEscalation {
		return errs
	}
	if c.Privileged != nil && *c.Privileged {
		errs = append(errs, field.Invalid(path, c, "cannot set `allowPrivilegeEscalation` to false and `privileged` to true"))
	}
	if c.Capabilities != nil && slices.Contains(c.Capabilities.Add, "CAP_SYS_ADMIN") {
		errs = append(errs, field.Invalid(path, c, "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN"))
	}
	return errs
}

func validateCgroupOptions(c *corev1.SecurityContext, parent *field.Path) field.ErrorList {
	if c.CgroupOptions == nil || ptr.Deref(c.CgroupOptions.MountMode, "") == "" {
		return nil
	}
	mode, at := *c.CgroupOptions.MountMode, parent.Child("cgroupOptions", "mountMode")
	if mode == corev1.CgroupMountModeReadOnly && ptr.Deref(c.Privileged, false) {
		return field.ErrorList{field.Invalid(at, mode, "may not be ReadOnly when privileged is true")}
	}
	return validate.OneOf(mode, []corev1.CgroupMountMode{corev1.CgroupMountModeReadOnly, corev1.CgroupMountModeReadWrite}, at)
}

func validateSeccomp(p *corev1.SeccompProfile, path *field.Path) field.ErrorList {
	if p == nil || p.Type == corev1.SeccompProfileTypeOCI { // package fieldsupport rejects that type, and gives the reason
		return nil
	}
	errs := validate.OneOf(p.Type, []corev1.SeccompProfileType{
		corev1.SeccompProfileTypeLocalhost, corev1.SeccompProfileTypeRuntimeDefault, corev1.SeccompProfileTypeUnconfined,
	}, path.Child("type"))
	switch at, localhost := path.Child("localhostProfile"), p.Type == corev1.SeccompProfileTypeLocalhost; {
	case localhost && ptr.Deref(p.LocalhostProfile, "") == "":
		errs = append(errs, field.Required(at, "must be set when seccomp type is Localhost"))
	case localhost:
		errs = append(errs, validate.RelativePath(*p.LocalhostProfile, at)...)
	case p.LocalhostProfile != nil:
		errs = append(errs, field.Invalid(at, *p.LocalhostProfile, "can only be set when seccomp type is Localhost"))
	}
	return errs
}

// validateAppArmor checks a Localhost profile. Errors in other types are only warnings.
func validateAppArmor(p *corev1.AppArmorProfile, parent *field.Path) field.ErrorList {
	if p == nil || p.Type != corev1.AppArmorProfileTypeLocalhost {
		return nil
	}
	const maxName = 4095
	switch at, name := parent.Child("appArmorProfile", "localhostProfile"), ptr.Deref(p.LocalhostProfile, ""); {
	case name == "":
		return field.ErrorList{field.Required(at, "must be set when AppArmor type is Localhost")}
	case name != strings.TrimSpace(name):
		return field.ErrorList{field.Invalid(at, name, "must not be padded with whitespace")}
	case len(name) > maxName:
		return field.ErrorList{field.TooLong(at, "", maxName)}
	}
	return nil
}

// validateAppArmorUpdate makes a pod's AppArmor annotations immutable, because they override its field
// at the next restart of a container.
func validateAppArmorUpdate(now, was map[string]string) field.ErrorList {
	for _, annotations := range []map[string]string{now, was} {
		for key := range annotations {
			if strings.HasPrefix(key, corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix) && now[key] != was[key] {
				return field.ErrorList{field.Forbidden(metadataPath.Child("annotations").Key(key), "may not add, remove or update AppArmor annotations")}
			}
		}
	}
	return nil
}

func validatePodSecurity(s *corev1.PodSpec, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	c := s.SecurityContext
	at := path.Child("securityContext")
	if s.HostPID && s.ShareProcessNamespace != nil && *s.ShareProcessNamespace {
		errs = append(errs, field.Invalid(path.Child("shareProcessNamespace"), true, "ShareProcessNamespace and HostPID cannot both be enabled"))
	}
	if s.HostUsers != nil && !*s.HostUsers {
		errs = append(errs, validateUserNamespace(s, path)...)
		for name, host := range map[string]bool{"hostNetwork": s.HostNetwork, "hostPID": s.HostPID, "hostIPC": s.HostIPC} {
			if host {
				errs = append(errs, field.Forbidden(path.Child(name), "when `hostUsers` is false"))
			}
		}
	}
	if c == nil {
		return errs
	}
	errs = append(errs, validateIDs(c.RunAsUser, c.RunAsGroup, at)...)
	errs = append(errs, validateAppArmor(c.AppArmorProfile, at)...)
	if c.FSGroup != nil {
		errs = append(errs, validate.InvalidInt(*c.FSGroup, validation.IsValidGroupID(*c.FSGroup), at.Child("fsGroup"))...)
	}
	for i, group := range c.SupplementalGroups {
		errs = append(errs, validate.InvalidInt(group, validation.IsValidGroupID(group), at.Child("supplementalGroups").Index(i))...)
	}
	errs = append(errs, validateSeccomp(c.SeccompProfile, at.Child("seccompProfile"))...)
	return append(errs, validateSysctls(s, at.Child("sysctls"))...)
}
