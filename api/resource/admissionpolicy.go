package resource

import (
	"fmt"
	"slices"
	"strings"
	"time"

	registration "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

const maxAuditAnnotations, maxAuditExpression = 20, 5 << 10

var paramKindColumn = table.Column("ParamKind", "string", "The kind of the policy's parameters.")

var validatingPolicyKind = define(
	registrationKind("ValidatingAdmissionPolicy", "validatingadmissionpolicies"),
	func() *registration.ValidatingAdmissionPolicy { return &registration.ValidatingAdmissionPolicy{} },
	func() runtime.Object { return &registration.ValidatingAdmissionPolicyList{} },
	strategy[*registration.ValidatingAdmissionPolicy]{
		spec: func(p *registration.ValidatingAdmissionPolicy) any { return p.Spec },
		defaults: func(p *registration.ValidatingAdmissionPolicy) {
			defaults.Value(&p.Spec.FailurePolicy, ptr.To(registration.Fail))
			defaultMatch(p.Spec.MatchConstraints)
		},
		create: func(p *registration.ValidatingAdmissionPolicy) {
			p.Status = registration.ValidatingAdmissionPolicyStatus{}
		},
		setStatus: func(dst, src *registration.ValidatingAdmissionPolicy) { dst.Status = src.Status },
		validate:  validateValidatingPolicy,
		validateStatusUpdate: func(p, _ *registration.ValidatingAdmissionPolicy) field.ErrorList {
			return metav1validation.ValidateConditions(p.Status.Conditions, field.NewPath("status", "conditions"))
		},
		warnings: func(p *registration.ValidatingAdmissionPolicy) []string {
			return constraintWarnings(p.Spec.MatchConstraints)
		},
		columns: []metav1.TableColumnDefinition{table.NameColumn, table.Column("Validations", "integer", "The number of validations."), paramKindColumn, table.AgeColumn},
		row: func(p *registration.ValidatingAdmissionPolicy, now time.Time) []any {
			return []any{p.Name, int64(len(p.Spec.Validations)), paramKindCell(p.Spec.ParamKind), table.Age(p.CreationTimestamp, now)}
		},
	},
)

var mutatingPolicyKind = define(
	registrationKind("MutatingAdmissionPolicy", "mutatingadmissionpolicies"),
	func() *registration.MutatingAdmissionPolicy { return &registration.MutatingAdmissionPolicy{} },
	func() runtime.Object { return &registration.MutatingAdmissionPolicyList{} },
	strategy[*registration.MutatingAdmissionPolicy]{
		spec: func(p *registration.MutatingAdmissionPolicy) any { return p.Spec },
		defaults: func(p *registration.MutatingAdmissionPolicy) {
			defaults.Value(&p.Spec.FailurePolicy, ptr.To(registration.Fail))
			defaultMatch(p.Spec.MatchConstraints)
		},
		validate: validateMutatingPolicy,
		warnings: func(p *registration.MutatingAdmissionPolicy) []string {
			return constraintWarnings(p.Spec.MatchConstraints)
		},
		columns: []metav1.TableColumnDefinition{table.NameColumn, table.Column("Mutations", "integer", "The number of mutations."), paramKindColumn, table.AgeColumn},
		row: func(p *registration.MutatingAdmissionPolicy, now time.Time) []any {
			return []any{p.Name, int64(len(p.Spec.Mutations)), paramKindCell(p.Spec.ParamKind), table.Age(p.CreationTimestamp, now)}
		},
	},
)

func paramKindCell(k *registration.ParamKind) string {
	if k == nil {
		return "<unset>"
	}
	return k.APIVersion + "/" + k.Kind
}

func constraintWarnings(m *registration.MatchResources) (warnings []string) {
	for i, rule := range ptr.Deref(m, registration.MatchResources{}).ResourceRules {
		warnings = append(warnings, ruleWarnings(rule.RuleWithOperations, fmt.Sprintf("spec.matchConstraints.resourceRules[%d]", i))...)
	}
	return warnings
}

// validateAdmissionPolicy checks the fields that both kinds of policy have.
func validateAdmissionPolicy(s registration.ValidatingAdmissionPolicySpec, operations []registration.OperationType) field.ErrorList {
	at := field.NewPath("spec")
	errs := slices.Concat(
		validate.RequiredOneOf(s.FailurePolicy, at.Child("failurePolicy"), "Fail", "Ignore"),
		validateMatch(s.MatchConstraints, at.Child("matchConstraints"), operations),
		validateMatchConditions(s.MatchConditions, at.Child("matchConditions")),
	)
	if s.MatchConstraints == nil {
		errs = append(errs, field.Required(at.Child("matchConstraints"), ""))
	} else if len(s.MatchConstraints.ResourceRules) == 0 {
		errs = append(errs, field.Required(at.Child("matchConstraints", "resourceRules"), ""))
	}
	if k := s.ParamKind; k != nil {
		errs = append(errs, validate.RequiredText(k.APIVersion, at.Child("paramKind", "apiVersion"), isGroupVersion)...)
		errs = append(errs, validate.RequiredText(strings.ToLower(k.Kind), at.Child("paramKind", "kind"), validation.IsDNS1035Label)...)
	}
	for i, v := range s.Variables {
		at := at.Child("variables").Index(i)
		errs = append(errs, validate.RequiredText(v.Name, at.Child("name"), content.IsCIdentifier)...)
		errs = append(errs, validate.RequiredText(v.Expression, at.Child("expression"))...)
	}
	return errs
}

func isGroupVersion(text string) []string {
	gv, err := schema.ParseGroupVersion(text)
	if err != nil {
		return []string{err.Error()}
	}
	problems := validation.IsDNS1035Label(gv.Version)
	if gv.Group != "" {
		problems = append(problems, validation.IsDNS1123Subdomain(gv.Group)...)
	}
	return problems
}

func validateValidatingPolicy(p *registration.ValidatingAdmissionPolicy) field.ErrorList {
	errs, at := validateAdmissionPolicy(p.Spec, allOperations), field.NewPath("spec")
	if len(p.Spec.Validations)+len(p.Spec.AuditAnnotations) == 0 {
		errs = append(errs, field.Required(at.Child("validations"), "validations and auditAnnotations must not both be empty"))
	}
	for i, v := range p.Spec.Validations {
		at := at.Child("validations").Index(i)
		errs = append(errs, validate.RequiredText(v.Expression, at.Child("expression"))...)
		if text := strings.TrimSpace(v.Message); v.Message != "" && text == "" || strings.ContainsAny(text, "\r\n") {
			errs = append(errs, field.Invalid(at.Child("message"), v.Message, "must be one line of text"))
		}
		if v.Reason != nil {
			errs = append(errs, validate.RequiredOneOf(v.Reason, at.Child("reason"), "Forbidden", "Invalid", "RequestEntityTooLarge", "Unauthorized")...)
		}
	}
	if n := len(p.Spec.AuditAnnotations); n > maxAuditAnnotations {
		return append(errs, field.TooMany(at.Child("auditAnnotations"), n, maxAuditAnnotations))
	}
	keys := validate.Seen{}
	for i, a := range p.Spec.AuditAnnotations {
		at := at.Child("auditAnnotations").Index(i)
		errs = slices.Concat(errs, keys.Add(a.Key, at.Child("key")), validate.Invalid(a.Key, validation.IsQualifiedName(p.Name+"/"+a.Key), at.Child("key")),
			validate.RequiredText(a.ValueExpression, at.Child("valueExpression")))
		if len(a.ValueExpression) > maxAuditExpression {
			errs = append(errs, field.TooLong(at.Child("valueExpression"), "", maxAuditExpression))
		}
	}
	return errs
}

func validateMutatingPolicy(p *registration.MutatingAdmissionPolicy) field.ErrorList {
	s, at := &p.Spec, field.NewPath("spec")
	errs := validateAdmissionPolicy(registration.ValidatingAdmissionPolicySpec{ParamKind: s.ParamKind, MatchConstraints: s.MatchConstraints,
		FailurePolicy: s.FailurePolicy, MatchConditions: s.MatchConditions, Variables: s.Variables}, mutatingOperations)
	errs = append(errs, validate.RequiredOneOf(&s.ReinvocationPolicy, at.Child("reinvocationPolicy"), "IfNeeded", "Never")...)
	if len(s.Mutations) == 0 {
		errs = append(errs, field.Required(at.Child("mutations"), ""))
	}
	for i, m := range s.Mutations {
		at := at.Child("mutations").Index(i)
		errs = append(errs, validate.RequiredOneOf(&m.PatchType, at.Child("patchType"), "ApplyConfiguration", "JSONPatch")...)
		switch {
		case m.JSONPatch != nil && m.ApplyConfiguration != nil:
			errs = append(errs, field.Forbidden(at, "jsonPatch and applyConfiguration are mutually exclusive"))
		case m.PatchType == registration.PatchTypeJSONPatch:
			errs = append(errs, validate.RequiredText(ptr.Deref(m.JSONPatch, registration.JSONPatch{}).Expression, at.Child("jsonPatch", "expression"))...)
		case m.PatchType == registration.PatchTypeApplyConfiguration:
			errs = append(errs, validate.RequiredText(ptr.Deref(m.ApplyConfiguration, registration.ApplyConfiguration{}).Expression, at.Child("applyConfiguration", "expression"))...)
		}
	}
	return errs
}
