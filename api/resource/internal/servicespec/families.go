package servicespec

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var policyPath, familiesPath = specPath.Child("ipFamilyPolicy"), specPath.Child("ipFamilies")

// DefaultFamilies completes ipFamilyPolicy and ipFamilies by Kubernetes' rules, and checks them against
// the cluster's families, of which the primary is first. was is the stored spec, or nil.
//
// It reports whether the result is fit for allocation. If not, errs or Validate say why.
func DefaultFamilies(s, was *corev1.ServiceSpec, cluster []corev1.IPFamily) (ok bool, errs field.ErrorList) {
	if was == nil {
		was = &corev1.ServiceSpec{}
	}
	manual := IsHeadless(s) && len(s.Selector) == 0 // users supply its endpoints, in any family
	hasIPv6 := slices.Contains(cluster, corev1.IPv6Protocol)
	switch {
	case s.IPFamilyPolicy != nil:
	case was.IPFamilyPolicy != nil:
		s.IPFamilyPolicy = ptr.To(*was.IPFamilyPolicy)
	case manual && hasIPv6:
		s.IPFamilyPolicy = ptr.To(corev1.IPFamilyPolicyRequireDualStack)
	default:
		s.IPFamilyPolicy = ptr.To(corev1.IPFamilyPolicySingleStack)
	}
	if len(validateServiceAddresses(s)) > 0 || len(validateFamilies(s)) > 0 {
		return false, nil
	}
	policy := *s.IPFamilyPolicy
	if policy == corev1.IPFamilyPolicyPreferDualStack && s.Type == was.Type && ptr.Equal(s.IPFamilyPolicy, was.IPFamilyPolicy) &&
		len(s.IPFamilies) > 0 && slices.Equal(s.IPFamilies, was.IPFamilies) && slices.Equal(s.ClusterIPs, was.ClusterIPs) {
		return true, nil // it does not gain a family just because the cluster has
	}
	if errs = applyPolicy(s, was); len(errs) > 0 {
		return false, errs
	}
	for i := len(s.IPFamilies); i < len(s.ClusterIPs) && !IsHeadless(s); i++ {
		s.IPFamilies = append(s.IPFamilies, IPFamilyOf(s.ClusterIPs[i]))
	}
	if len(s.IPFamilies) == 0 {
		s.IPFamilies = []corev1.IPFamily{cluster[0]}
	}
	available := cluster
	if manual && (hasIPv6 || policy != corev1.IPFamilyPolicyPreferDualStack) {
		available = allFamilies
	}
	if policy == corev1.IPFamilyPolicyRequireDualStack && len(available) < 2 {
		errs = append(errs, field.Invalid(policyPath, policy, "this cluster is not configured for dual-stack services"))
	}
	for i, family := range s.IPFamilies {
		if !manual && !slices.Contains(cluster, family) {
			errs = append(errs, field.Invalid(familiesPath.Index(i), family, "not configured on this cluster"))
		}
	}
	for _, family := range available {
		if policy != corev1.IPFamilyPolicySingleStack && !slices.Contains(s.IPFamilies, family) {
			s.IPFamilies = append(s.IPFamilies, family)
		}
	}
	return len(errs) == 0, errs
}

var allFamilies = []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol}

// applyPolicy releases the secondary family of a Service that became SingleStack, and rejects lists
// that contradict the policy.
func applyPolicy(s, was *corev1.ServiceSpec) (errs field.ErrorList) {
	refuse := func(wrong bool, why string) {
		if wrong {
			errs = append(errs, field.Invalid(policyPath, *s.IPFamilyPolicy, why))
		}
	}
	if *s.IPFamilyPolicy != corev1.IPFamilyPolicySingleStack {
		refuse(len(s.ClusterIPs) == 1 && len(was.ClusterIPs) > 1, "must be 'SingleStack' to release the secondary cluster IP")
		refuse(len(s.IPFamilies) == 1 && len(was.IPFamilies) > 1, "must be 'SingleStack' to release the secondary IP family")
		return errs
	}
	if len(s.ClusterIPs) > 1 && slices.Equal(s.ClusterIPs, was.ClusterIPs) {
		s.ClusterIPs = s.ClusterIPs[:1:1]
	}
	if len(s.IPFamilies) > 1 && slices.Equal(s.IPFamilies, was.IPFamilies) {
		s.IPFamilies = s.IPFamilies[:1:1]
	}
	refuse(len(s.ClusterIPs) > 1, "must be 'RequireDualStack' or 'PreferDualStack' when multiple cluster IPs are specified")
	refuse(len(s.IPFamilies) > 1, "must be 'RequireDualStack' or 'PreferDualStack' when multiple IP families are specified")
	return errs
}

// validateFamilies checks what does not depend on the cluster's families.
func validateFamilies(s *corev1.ServiceSpec) (errs field.ErrorList) {
	if s.Type == corev1.ServiceTypeExternalName {
		if s.IPFamilyPolicy != nil {
			errs = append(errs, field.Forbidden(policyPath, "may not be set when `type` is 'ExternalName'"))
		}
		if len(s.IPFamilies) > 0 {
			errs = append(errs, field.Forbidden(familiesPath, "may not be set when `type` is 'ExternalName'"))
		}
		return errs
	}
	if p := s.IPFamilyPolicy; p != nil {
		errs = validate.OneOf(*p, []corev1.IPFamilyPolicy{corev1.IPFamilyPolicyPreferDualStack, corev1.IPFamilyPolicyRequireDualStack, corev1.IPFamilyPolicySingleStack}, policyPath)
	}
	for i, family := range s.IPFamilies {
		switch {
		case !slices.Contains(allFamilies, family):
			errs = append(errs, field.NotSupported(familiesPath.Index(i), family, allFamilies))
		case slices.Contains(s.IPFamilies[:i], family):
			errs = append(errs, field.Duplicate(familiesPath.Index(i), family))
		case i < len(s.ClusterIPs) && !IsHeadless(s) && IPFamilyOf(s.ClusterIPs[i]) != family:
			errs = append(errs, field.Invalid(specPath.Child("clusterIPs").Index(i), s.ClusterIPs[i], fmt.Sprintf("expected an %s value as indicated by `ipFamilies[%d]`", family, i)))
		}
	}
	return errs
}
