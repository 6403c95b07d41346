package podspec

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// These are the limits of Kubernetes for the rules of a container, and the exit codes of a rule.
const (
	maxRestartRules = 20
	maxExitCodes    = 255
)

// validateRestart checks a container's own restartPolicy and its restartPolicyRules.
func validateRestart(c *corev1.Container, path *field.Path) field.ErrorList {
	if c.RestartPolicy == nil {
		if len(c.RestartPolicyRules) > 0 {
			return field.ErrorList{field.Required(path.Child("restartPolicy"), "must be set with restartPolicyRules")}
		}
		return nil
	}
	errs := validate.OneOf(*c.RestartPolicy, []corev1.ContainerRestartPolicy{
		corev1.ContainerRestartPolicyAlways, corev1.ContainerRestartPolicyNever, corev1.ContainerRestartPolicyOnFailure,
	}, path.Child("restartPolicy"))
	rules := path.Child("restartPolicyRules")
	if n := len(c.RestartPolicyRules); n > maxRestartRules {
		return append(errs, field.TooMany(rules, n, maxRestartRules))
	}
	for i, rule := range c.RestartPolicyRules {
		errs = append(errs, validateRestartRule(rule, rules.Index(i))...)
	}
	return errs
}

func validateRestartRule(rule corev1.ContainerRestartRule, path *field.Path) field.ErrorList {
	errs := validate.OneOf(rule.Action, []corev1.ContainerRestartRuleAction{
		corev1.ContainerRestartRuleActionRestart, corev1.ContainerRestartRuleActionRestartAllContainers,
	}, path.Child("action"))
	at := path.Child("exitCodes")
	if rule.ExitCodes == nil {
		return append(errs, field.Required(at, ""))
	}
	errs = append(errs, validate.OneOf(rule.ExitCodes.Operator, []corev1.ContainerRestartRuleOnExitCodesOperator{
		corev1.ContainerRestartRuleOnExitCodesOpIn, corev1.ContainerRestartRuleOnExitCodesOpNotIn,
	}, at.Child("operator"))...)
	if n := len(rule.ExitCodes.Values); n > maxExitCodes {
		errs = append(errs, field.TooMany(at.Child("values"), n, maxExitCodes))
	}
	return errs
}
