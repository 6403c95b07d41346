package resource

import (
	"slices"
	"strings"

	registration "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// This file has what webhooks and admission policies share. Their CEL expressions and addresses
// are checked by package admission, which links the libraries for that.

const maxMatchConditions = 64

var (
	allOperations      = []registration.OperationType{"*", "CONNECT", "CREATE", "DELETE", "UPDATE"}
	mutatingOperations = []registration.OperationType{"*", "CONNECT", "CREATE", "UPDATE"}
)

func registrationKind(kind, resource string) Kind {
	return Kind{GVK: registration.SchemeGroupVersion.WithKind(kind), Resource: resource, Singular: strings.ToLower(kind),
		Categories: []string{"api-extensions"}}
}

func defaultMatch(m *registration.MatchResources) {
	if m == nil {
		return
	}
	defaults.Value(&m.MatchPolicy, ptr.To(registration.Equivalent))
	defaults.Value(&m.NamespaceSelector, &metav1.LabelSelector{})
	defaults.Value(&m.ObjectSelector, &metav1.LabelSelector{})
	for _, rules := range [][]registration.NamedRuleWithOperations{m.ResourceRules, m.ExcludeResourceRules} {
		for i := range rules {
			defaults.Value(&rules[i].Scope, ptr.To(registration.AllScopes))
		}
	}
}

func validateMatch(m *registration.MatchResources, at *field.Path, operations []registration.OperationType) field.ErrorList {
	if m == nil {
		return nil
	}
	return slices.Concat(
		validate.RequiredOneOf(m.MatchPolicy, at.Child("matchPolicy"), "Equivalent", "Exact"),
		metav1validation.ValidateLabelSelector(m.NamespaceSelector, metav1validation.LabelSelectorValidationOptions{}, at.Child("namespaceSelector")),
		metav1validation.ValidateLabelSelector(m.ObjectSelector, metav1validation.LabelSelectorValidationOptions{}, at.Child("objectSelector")),
		validateNamedRules(m.ResourceRules, at.Child("resourceRules"), operations),
		validateNamedRules(m.ExcludeResourceRules, at.Child("excludeResourceRules"), allOperations),
	)
}

func validateNamedRules(rules []registration.NamedRuleWithOperations, at *field.Path, operations []registration.OperationType) (errs field.ErrorList) {
	for i, rule := range rules {
		names := validate.Seen{}
		for j, name := range rule.ResourceNames {
			at := at.Index(i).Child("resourceNames").Index(j)
			errs = append(append(errs, names.Add(name, at)...), validate.Invalid(name, content.IsPathSegmentName(name), at)...)
		}
		errs = append(errs, validateAdmissionRule(rule.RuleWithOperations, at.Index(i), operations)...)
	}
	return errs
}

func validateAdmissionRule(r registration.RuleWithOperations, at *field.Path, operations []registration.OperationType) field.ErrorList {
	errs := slices.Concat(
		validateWildcardList(r.Operations, "*", at.Child("operations")), validateWildcardList(r.APIGroups, "*", at.Child("apiGroups")),
		validateWildcardList(r.APIVersions, "*", at.Child("apiVersions")), validateWildcardList(r.Resources, "*/*", at.Child("resources")),
		validate.RequiredOneOf(r.Scope, at.Child("scope"), "*", "Cluster", "Namespaced"),
	)
	for i, operation := range r.Operations {
		errs = append(errs, validate.OneOf(operation, operations, at.Child("operations").Index(i))...)
	}
	for i, version := range r.APIVersions {
		errs = append(errs, validate.RequiredText(version, at.Child("apiVersions").Index(i))...)
	}
	earlier := map[string]bool{}
	for i, entry := range r.Resources {
		at := at.Child("resources").Index(i)
		errs = append(errs, validate.RequiredText(entry, at)...)
		if name, sub, ok := strings.Cut(entry, "/"); ok && (earlier[name+"/*"] || earlier["*/"+sub]) || !ok && entry != "*" && earlier["*"] {
			errs = append(errs, field.Invalid(at, entry, "is already covered by a wildcard in the list"))
		}
		earlier[entry] = true
	}
	return errs
}

func validateWildcardList[T ~string](list []T, wildcard T, at *field.Path) field.ErrorList {
	switch {
	case len(list) == 0:
		return field.ErrorList{field.Required(at, "")}
	case len(list) > 1 && slices.Contains(list, wildcard):
		return field.ErrorList{field.Invalid(at, list, "'"+string(wildcard)+"' must be the only entry")}
	}
	return nil
}

func validateMatchConditions(conditions []registration.MatchCondition, at *field.Path) (errs field.ErrorList) {
	if len(conditions) > maxMatchConditions {
		return field.ErrorList{field.TooMany(at, len(conditions), maxMatchConditions)}
	}
	names := validate.Seen{}
	for i, c := range conditions {
		at := at.Index(i)
		errs = slices.Concat(errs, validate.RequiredText(c.Name, at.Child("name"), validation.IsQualifiedName), names.Add(c.Name, at.Child("name")),
			validate.RequiredText(c.Expression, at.Child("expression")))
	}
	return errs
}

func ruleWarnings(r registration.RuleWithOperations, path string) []string {
	if slices.Contains(r.Resources, "pods/binding") {
		return []string{path + ".resources: pods/binding matches only external schedulers: the built-in scheduler skips admission"}
	}
	return nil
}
