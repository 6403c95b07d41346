package podspec

import (
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/component-helpers/node/util/sysctl"
)

const maxSysctlName = 253

// sysctlName matches segments of lower-case letters, digits, "-" and "_", separated by dots or, as in
// /proc/sys, by slashes.
var sysctlName = regexp.MustCompile(`^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$`)

// validateSysctls allows only sysctls of the pod's own network and IPC namespaces.
func validateSysctls(s *corev1.PodSpec, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	seen := sets.New[string]()
	for i, c := range s.SecurityContext.Sysctls {
		at := path.Index(i).Child("name")
		name := sysctl.NormalizeName(c.Name)
		switch {
		case c.Name == "":
			errs = append(errs, field.Required(at, ""))
		case len(c.Name) > maxSysctlName || !sysctlName.MatchString(c.Name):
			errs = append(errs, field.Invalid(at, c.Name, "must consist of lower-case letters, digits, '-' and '_' in parts that are separated by '.' or '/', at most 253 characters"))
		case seen.Has(name):
			errs = append(errs, field.Duplicate(at, c.Name))
		case strings.HasPrefix(name, "net.") && s.HostNetwork:
			errs = append(errs, field.Invalid(at, c.Name, "may not be specified when 'hostNetwork' is true"))
		case isIPCSysctl(name) && s.HostIPC:
			errs = append(errs, field.Invalid(at, c.Name, "may not be specified when 'hostIPC' is true"))
		case strings.Contains(name, "/") || !strings.HasPrefix(name, "net.") && !isIPCSysctl(name):
			errs = append(errs, field.Invalid(at, c.Name, "is not a namespaced sysctl; supported: net.*, kernel.shm*, kernel.msg*, kernel.sem and fs.mqueue.*"))
		}
		seen.Insert(name)
	}
	return errs
}

// isIPCSysctl reports whether a sysctl belongs to the IPC namespace.
func isIPCSysctl(name string) bool {
	return strings.HasPrefix(name, "kernel.shm") || strings.HasPrefix(name, "kernel.msg") || name == "kernel.sem" || strings.HasPrefix(name, "fs.mqueue.")
}
