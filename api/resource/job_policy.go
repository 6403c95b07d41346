package resource

import (
	"fmt"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// Limits of a Job's policies, as in Kubernetes.
const (
	maxPolicyRules      = 20
	maxPolicyExitCodes  = 255
	maxPolicyConditions = 20
	maxSucceededIndexes = 64 << 10 // bytes
)

// validateFailurePolicy checks spec.podFailurePolicy.
func validateFailurePolicy(s *batchv1.JobSpec, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	rules := path.Child("rules")
	if n := len(s.PodFailurePolicy.Rules); n > maxPolicyRules {
		return append(errs, field.TooMany(rules, n, maxPolicyRules))
	}
	actions := []batchv1.PodFailurePolicyAction{
		batchv1.PodFailurePolicyActionCount, batchv1.PodFailurePolicyActionFailIndex, batchv1.PodFailurePolicyActionFailJob, batchv1.PodFailurePolicyActionIgnore,
	}
	names := containerNames(&s.Template.Spec)
	ruleNames := map[string]bool{}
	for i := range s.PodFailurePolicy.Rules {
		rule, at := &s.PodFailurePolicy.Rules[i], rules.Index(i)
		if name := ptr.Deref(rule.Name, ""); name != "" {
			errs = append(errs, validate.Invalid(name, validation.IsDNS1123Label(name), at.Child("name"))...)
			if ruleNames[name] {
				errs = append(errs, field.Duplicate(at.Child("name"), name))
			}
			ruleNames[name] = true
		}
		if rule.Action == "" {
			errs = append(errs, field.Required(at.Child("action"), fmt.Sprintf("valid values: %q", actions)))
		} else {
			errs = append(errs, validate.OneOf(rule.Action, actions, at.Child("action"))...)
		}
		if rule.Action == batchv1.PodFailurePolicyActionFailIndex && s.BackoffLimitPerIndex == nil {
			errs = append(errs, field.Invalid(at.Child("action"), rule.Action, "requires the backoffLimitPerIndex to be set"))
		}
		switch codes, conditions := rule.OnExitCodes != nil, len(rule.OnPodConditions) > 0; {
		case codes && conditions:
			errs = append(errs, field.Invalid(at, field.OmitValueType{}, "specifying both OnExitCodes and OnPodConditions is not supported"))
		case codes:
			errs = append(errs, validateExitCodes(rule.OnExitCodes, names, at.Child("onExitCodes"))...)
		case conditions:
			errs = append(errs, validatePodConditions(rule.OnPodConditions, at.Child("onPodConditions"))...)
		default:
			errs = append(errs, field.Invalid(at, field.OmitValueType{}, "specifying one of OnExitCodes and OnPodConditions is required"))
		}
	}
	return errs
}

func containerNames(s *corev1.PodSpec) []string {
	var names []string
	podspec.EachContainer(s, func(c *corev1.Container) { names = append(names, c.Name) })
	return names
}

func validateExitCodes(r *batchv1.PodFailurePolicyOnExitCodesRequirement, names []string, path *field.Path) field.ErrorList {
	operators := []batchv1.PodFailurePolicyOnExitCodesOperator{batchv1.PodFailurePolicyOnExitCodesOpIn, batchv1.PodFailurePolicyOnExitCodesOpNotIn}
	errs := validate.OneOf(r.Operator, operators, path.Child("operator"))
	if r.ContainerName != nil && !slices.Contains(names, *r.ContainerName) {
		errs = append(errs, field.Invalid(path.Child("containerName"), *r.ContainerName, "must be one of the container or initContainer names in the pod template"))
	}
	values := path.Child("values")
	switch n := len(r.Values); {
	case n == 0:
		return append(errs, field.Invalid(values, r.Values, "at least one value is required"))
	case n > maxPolicyExitCodes:
		return append(errs, field.TooMany(values, n, maxPolicyExitCodes))
	case !slices.IsSorted(r.Values):
		errs = append(errs, field.Invalid(values, r.Values, "must be ordered"))
	}
	for i, code := range r.Values {
		if code == 0 && r.Operator == batchv1.PodFailurePolicyOnExitCodesOpIn {
			errs = append(errs, field.Invalid(values.Index(i), code, "must not be 0 for the In operator"))
		}
		if slices.Contains(r.Values[:i], code) {
			errs = append(errs, field.Duplicate(values.Index(i), code))
		}
	}
	return errs
}

func validatePodConditions(patterns []batchv1.PodFailurePolicyOnPodConditionsPattern, path *field.Path) field.ErrorList {
	if n := len(patterns); n > maxPolicyConditions {
		return field.ErrorList{field.TooMany(path, n, maxPolicyConditions)}
	}
	var errs field.ErrorList
	for i, p := range patterns {
		errs = append(errs, metav1validation.ValidateLabelName(string(p.Type), path.Index(i).Child("type"))...)
		errs = append(errs, validate.OneOf(p.Status, []corev1.ConditionStatus{corev1.ConditionFalse, corev1.ConditionTrue, corev1.ConditionUnknown}, path.Index(i).Child("status"))...)
	}
	return errs
}

// validateSuccessPolicy checks spec.successPolicy of an indexed Job.
func validateSuccessPolicy(s *batchv1.JobSpec, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	rules := path.Child("rules")
	switch n := len(s.SuccessPolicy.Rules); {
	case n == 0:
		return append(errs, field.Required(rules, "at least one rules must be specified when the successPolicy is specified"))
	case n > maxPolicyRules:
		return append(errs, field.TooMany(rules, n, maxPolicyRules))
	}
	completions := int(ptr.Deref(s.Completions, 0))
	for i, rule := range s.SuccessPolicy.Rules {
		at := rules.Index(i)
		if rule.SucceededIndexes == nil && rule.SucceededCount == nil {
			errs = append(errs, field.Required(at, "at least one of succeededCount or succeededIndexes must be specified"))
			continue
		}
		maximum, of := completions, "the number of specified completions"
		if text := rule.SucceededIndexes; text != nil {
			if len(*text) > maxSucceededIndexes {
				errs = append(errs, field.TooLong(at.Child("succeededIndexes"), "", maxSucceededIndexes))
				continue
			}
			indexes, err := ParseIndexes(*text, completions)
			if err != nil {
				errs = append(errs, field.Invalid(at.Child("succeededIndexes"), *text, "error parsing succeededIndexes: "+err.Error()))
				continue
			}
			maximum, of = indexes.Len(), "the number of indexes in the specified succeededIndexes field"
		}
		if n := rule.SucceededCount; n != nil {
			errs = append(errs, validate.NonNegative(int64(*n), at.Child("succeededCount"))...)
			if int(*n) > maximum {
				errs = append(errs, field.Invalid(at.Child("succeededCount"), *n, fmt.Sprintf("must be less than or equal to %d (%s)", maximum, of)))
			}
		}
	}
	return errs
}
