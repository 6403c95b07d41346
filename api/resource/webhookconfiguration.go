package resource

import (
	"fmt"
	"slices"
	"time"

	registration "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var webhookColumns = []metav1.TableColumnDefinition{table.NameColumn, table.Column("Webhooks", "integer", "The number of webhooks."), table.AgeColumn}

var validatingWebhooksKind = define(
	registrationKind("ValidatingWebhookConfiguration", "validatingwebhookconfigurations"),
	func() *registration.ValidatingWebhookConfiguration {
		return &registration.ValidatingWebhookConfiguration{}
	},
	func() runtime.Object { return &registration.ValidatingWebhookConfigurationList{} },
	strategy[*registration.ValidatingWebhookConfiguration]{
		spec: func(c *registration.ValidatingWebhookConfiguration) any { return c.Webhooks },
		defaults: func(c *registration.ValidatingWebhookConfiguration) {
			for i := range c.Webhooks {
				defaultWebhook(&c.Webhooks[i])
			}
		},
		validate: func(c *registration.ValidatingWebhookConfiguration) field.ErrorList {
			return validateWebhooks(c.Webhooks)
		},
		warnings: func(c *registration.ValidatingWebhookConfiguration) []string { return webhookWarnings(c.Webhooks) },
		columns:  webhookColumns,
		row: func(c *registration.ValidatingWebhookConfiguration, now time.Time) []any {
			return []any{c.Name, int64(len(c.Webhooks)), table.Age(c.CreationTimestamp, now)}
		},
	},
)

var mutatingWebhooksKind = define(
	registrationKind("MutatingWebhookConfiguration", "mutatingwebhookconfigurations"),
	func() *registration.MutatingWebhookConfiguration { return &registration.MutatingWebhookConfiguration{} },
	func() runtime.Object { return &registration.MutatingWebhookConfigurationList{} },
	strategy[*registration.MutatingWebhookConfiguration]{
		spec: func(c *registration.MutatingWebhookConfiguration) any { return c.Webhooks },
		defaults: func(c *registration.MutatingWebhookConfiguration) {
			for i, common := range commonFields(c.Webhooks) {
				defaultWebhook(&common)
				h := &c.Webhooks[i]
				h.FailurePolicy, h.MatchPolicy, h.TimeoutSeconds = common.FailurePolicy, common.MatchPolicy, common.TimeoutSeconds
				h.NamespaceSelector, h.ObjectSelector = common.NamespaceSelector, common.ObjectSelector
				defaults.Value(&h.ReinvocationPolicy, ptr.To(registration.NeverReinvocationPolicy))
			}
		},
		validate: func(c *registration.MutatingWebhookConfiguration) field.ErrorList {
			errs := validateWebhooks(commonFields(c.Webhooks))
			for i, h := range c.Webhooks {
				errs = append(errs, validate.RequiredOneOf(h.ReinvocationPolicy, field.NewPath("webhooks").Index(i).Child("reinvocationPolicy"), "IfNeeded", "Never")...)
			}
			return errs
		},
		warnings: func(c *registration.MutatingWebhookConfiguration) []string {
			return webhookWarnings(commonFields(c.Webhooks))
		},
		columns: webhookColumns,
		row: func(c *registration.MutatingWebhookConfiguration, now time.Time) []any {
			return []any{c.Name, int64(len(c.Webhooks)), table.Age(c.CreationTimestamp, now)}
		},
	},
)

// commonFields returns what mutating webhooks have in common with validating ones, as shallow copies.
func commonFields(hooks []registration.MutatingWebhook) (out []registration.ValidatingWebhook) {
	for _, h := range hooks {
		out = append(out, registration.ValidatingWebhook{
			Name: h.Name, ClientConfig: h.ClientConfig, Rules: h.Rules, FailurePolicy: h.FailurePolicy, MatchPolicy: h.MatchPolicy,
			NamespaceSelector: h.NamespaceSelector, ObjectSelector: h.ObjectSelector, SideEffects: h.SideEffects,
			TimeoutSeconds: h.TimeoutSeconds, AdmissionReviewVersions: h.AdmissionReviewVersions, MatchConditions: h.MatchConditions,
		})
	}
	return out
}

func defaultWebhook(h *registration.ValidatingWebhook) {
	defaults.Value(&h.FailurePolicy, ptr.To(registration.Fail))
	defaults.Value(&h.MatchPolicy, ptr.To(registration.Equivalent))
	defaults.Value(&h.NamespaceSelector, &metav1.LabelSelector{})
	defaults.Value(&h.ObjectSelector, &metav1.LabelSelector{})
	defaults.Value(&h.TimeoutSeconds, ptr.To[int32](10))
	if service := h.ClientConfig.Service; service != nil {
		defaults.Value(&service.Port, ptr.To[int32](443))
	}
	for i := range h.Rules {
		defaults.Value(&h.Rules[i].Scope, ptr.To(registration.AllScopes))
	}
}

func validateWebhooks(hooks []registration.ValidatingWebhook) (errs field.ErrorList) {
	names := validate.Seen{}
	for i, h := range hooks {
		at := field.NewPath("webhooks").Index(i)
		errs = append(errs, slices.Concat(
			validation.IsFullyQualifiedName(at.Child("name"), h.Name), names.Add(h.Name, at.Child("name")),
			validate.RequiredOneOf(h.FailurePolicy, at.Child("failurePolicy"), "Fail", "Ignore"),
			validate.RequiredOneOf(h.SideEffects, at.Child("sideEffects"), "None", "NoneOnDryRun"),
			validateMatch(&registration.MatchResources{MatchPolicy: h.MatchPolicy, NamespaceSelector: h.NamespaceSelector, ObjectSelector: h.ObjectSelector}, at, allOperations),
			validateReviewVersions(h.AdmissionReviewVersions, at.Child("admissionReviewVersions")),
			validateMatchConditions(h.MatchConditions, at.Child("matchConditions")),
		)...)
		for j, rule := range h.Rules {
			errs = append(errs, validateAdmissionRule(rule, at.Child("rules").Index(j), allOperations)...)
		}
		if seconds := ptr.Deref(h.TimeoutSeconds, 1); seconds < 1 || seconds > 30 {
			errs = append(errs, field.Invalid(at.Child("timeoutSeconds"), seconds, "must be between 1 and 30 seconds"))
		}
		if (h.ClientConfig.URL == nil) == (h.ClientConfig.Service == nil) {
			errs = append(errs, field.Required(at.Child("clientConfig"), "exactly one of url or service is required"))
		}
	}
	return errs
}

func validateReviewVersions(versions []string, at *field.Path) (errs field.ErrorList) {
	const known = "must include v1 or v1beta1"
	if len(versions) == 0 {
		return field.ErrorList{field.Required(at, known)}
	}
	seen := validate.Seen{}
	for i, version := range versions {
		errs = append(errs, seen.Add(version, at.Index(i))...)
		errs = append(errs, validate.Invalid(version, validation.IsDNS1035Label(version), at.Index(i))...)
	}
	if !seen["v1"] && !seen["v1beta1"] {
		errs = append(errs, field.Invalid(at, versions, known))
	}
	return errs
}

func webhookWarnings(hooks []registration.ValidatingWebhook) (warnings []string) {
	for i, h := range hooks {
		for j, rule := range h.Rules {
			warnings = append(warnings, ruleWarnings(rule, fmt.Sprintf("webhooks[%d].rules[%d]", i, j))...)
		}
	}
	return warnings
}
