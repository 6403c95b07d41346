package podspec

import (
	"fmt"
	"math"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var metadataPath, specPath = field.NewPath("metadata"), field.NewPath("spec")

// maxHostname is what Linux allows.
const maxHostname = 64

// ValidatePod checks a defaulted pod.
func ValidatePod(p *corev1.Pod) field.ErrorList {
	errs := validatePodSpec(&p.Spec, specPath)
	errs = append(errs, validateFence(&p.ObjectMeta, &p.Spec, metadataPath, specPath)...)
	if p.ResourceVersion == "" { // it is new
		errs = append(errs, forbidEphemeralContainers(&p.Spec, specPath)...)
		for i := range p.Spec.Volumes {
			if image := p.Spec.Volumes[i].Image; image != nil { // a template may leave it to a webhook
				errs = append(errs, validate.Required(image.Reference, specPath.Child("volumes").Index(i).Child("image", "reference"))...)
			}
		}
	}
	return errs
}

// validateHostnameOverride checks the name that a pod's containers see instead of its host name.
func validateHostnameOverride(s *corev1.PodSpec, path *field.Path) field.ErrorList {
	if s.HostnameOverride == nil {
		return nil
	}
	errs := validate.Invalid(*s.HostnameOverride, validation.IsDNS1123Subdomain(*s.HostnameOverride), path)
	if len(*s.HostnameOverride) > maxHostname {
		errs = append(errs, field.TooLong(path, "", maxHostname))
	}
	if s.SetHostnameAsFQDN != nil && *s.SetHostnameAsFQDN {
		errs = append(errs, field.Forbidden(path, "may not be specified when setHostnameAsFQDN is true"))
	}
	if s.HostNetwork {
		errs = append(errs, field.Forbidden(path, "may not be specified when hostNetwork is true"))
	}
	return errs
}

// validatePodSpec checks a pod's or a template's spec after defaulting.
func validatePodSpec(s *corev1.PodSpec, path *field.Path) field.ErrorList {
	volumes, errs := validateVolumes(s.Volumes, path.Child("volumes"))
	errs = append(errs, validateContainers(s, volumes, path)...)
	errs = append(errs, validate.OneOf(s.RestartPolicy, []corev1.RestartPolicy{
		corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure, corev1.RestartPolicyNever,
	}, path.Child("restartPolicy"))...)
	errs = append(errs, ValidateResources(s, path)...)
	errs = append(errs, validateHugePagesVolumes(s, path)...)
	errs = append(errs, validateDNS(s, path)...)
	errs = append(errs, validatePodNetwork(s, path)...)
	errs = append(errs, validatePodSecurity(s, path)...)
	errs = append(errs, validateScheduling(s, path)...)
	subdomain := func(value, name string) {
		if value != "" {
			errs = append(errs, validate.Invalid(value, apivalidation.NameIsDNSSubdomain(value, false), path.Child(name))...)
		}
	}
	subdomain(ptr.Deref(s.RuntimeClassName, ""), "runtimeClassName")
	subdomain(s.NodeName, "nodeName")
	subdomain(s.ServiceAccountName, "serviceAccountName")
	subdomain(s.PriorityClassName, "priorityClassName")
	label := func(value, name string) {
		if value != "" {
			errs = append(errs, validate.Invalid(value, validation.IsDNS1123Label(value), path.Child(name))...)
		}
	}
	label(s.Hostname, "hostname")
	label(s.Subdomain, "subdomain")
	errs = append(errs, validateHostnameOverride(s, path.Child("hostnameOverride"))...)
	for i, alias := range s.HostAliases {
		at := path.Child("hostAliases").Index(i)
		errs = append(errs, validation.IsValidIPForLegacyField(at.Child("ip"), alias.IP, false, nil)...)
		for j, name := range alias.Hostnames {
			errs = append(errs, validate.Invalid(name, validation.IsDNS1123Subdomain(name), at.Child("hostnames").Index(j))...)
		}
	}
	if d := s.ActiveDeadlineSeconds; d != nil && (*d < 1 || *d > math.MaxInt32) {
		errs = append(errs, field.Invalid(path.Child("activeDeadlineSeconds"), *d, validation.InclusiveRangeError(1, math.MaxInt32)))
	}
	if s.OS != nil {
		errs = append(errs, validate.OneOf(s.OS.Name, []corev1.OSName{corev1.Linux, corev1.Windows}, path.Child("os", "name"))...)
	}
	return append(errs, resourcelist.Validate(s.Overhead, path.Child("overhead"))...)
}

func validatePodNetwork(s *corev1.PodSpec, parent *field.Path) field.ErrorList {
	if ptr.Deref(s.PodNetwork, "") == "" {
		return nil
	}
	at := parent.Child("podNetwork")
	if s.HostNetwork {
		return field.ErrorList{field.Forbidden(at, "may not be specified when hostNetwork is true")}
	}
	return validate.OneOf(*s.PodNetwork, []corev1.PodNetwork{corev1.PodNetworkDefault, corev1.PodNetworkIsolated}, at)
}

func validateDNS(s *corev1.PodSpec, path *field.Path) field.ErrorList {
	errs := validate.OneOf(s.DNSPolicy, []corev1.DNSPolicy{
		corev1.DNSClusterFirstWithHostNet, corev1.DNSClusterFirst, corev1.DNSDefault, corev1.DNSNone,
	}, path.Child("dnsPolicy"))
	config := path.Child("dnsConfig")
	if s.DNSPolicy == corev1.DNSNone && (s.DNSConfig == nil || len(s.DNSConfig.Nameservers) == 0) {
		errs = append(errs, field.Required(config.Child("nameservers"), fmt.Sprintf("must provide at least one DNS nameserver when `dnsPolicy` is %s", corev1.DNSNone)))
	}
	if s.DNSConfig == nil {
		return errs
	}
	const maxNameservers, maxSearchPaths, maxSearchChars = 3, 32, 2048
	if n := len(s.DNSConfig.Nameservers); n > maxNameservers {
		errs = append(errs, field.TooMany(config.Child("nameservers"), n, maxNameservers))
	}
	for i, server := range s.DNSConfig.Nameservers {
		errs = append(errs, validation.IsValidIPForLegacyField(config.Child("nameservers").Index(i), server, false, nil)...)
	}
	if n := len(s.DNSConfig.Searches); n > maxSearchPaths {
		errs = append(errs, field.TooMany(config.Child("searches"), n, maxSearchPaths))
	}
	if len(strings.Join(s.DNSConfig.Searches, " ")) > maxSearchChars {
		errs = append(errs, field.Invalid(config.Child("searches"), s.DNSConfig.Searches, fmt.Sprintf("must not have more than %v characters (including spaces) in the search list", maxSearchChars)))
	}
	for i, search := range s.DNSConfig.Searches {
		if search == "." {
			continue
		}
		errs = append(errs, validate.Invalid(search, validation.IsDNS1123SubdomainWithUnderscore(strings.TrimSuffix(search, ".")), config.Child("searches").Index(i))...)
	}
	for i, option := range s.DNSConfig.Options {
		if option.Name == "" {
			errs = append(errs, field.Required(config.Child("options").Index(i), "must not be empty"))
		}
	}
	return errs
}
