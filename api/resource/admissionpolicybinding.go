package resource

import (
	"cmp"
	"slices"
	"time"

	registration "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var policyBindingColumns = []metav1.TableColumnDefinition{
	table.NameColumn, table.Column("PolicyName", "string", "The policy that is bound."), table.Column("ParamRef", "string", "Its parameters."), table.AgeColumn,
}

var validatingBindingKind = define(
	registrationKind("ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybindings"),
	func() *registration.ValidatingAdmissionPolicyBinding {
		return &registration.ValidatingAdmissionPolicyBinding{}
	},
	func() runtime.Object { return &registration.ValidatingAdmissionPolicyBindingList{} },
	strategy[*registration.ValidatingAdmissionPolicyBinding]{
		spec:     func(b *registration.ValidatingAdmissionPolicyBinding) any { return b.Spec },
		defaults: func(b *registration.ValidatingAdmissionPolicyBinding) { defaultMatch(b.Spec.MatchResources) },
		validate: func(b *registration.ValidatingAdmissionPolicyBinding) field.ErrorList {
			return append(validatePolicyBinding(b.Spec.PolicyName, b.Spec.ParamRef, b.Spec.MatchResources, allOperations), validateValidationActions(b.Spec.ValidationActions)...)
		},
		columns: policyBindingColumns,
		row: func(b *registration.ValidatingAdmissionPolicyBinding, now time.Time) []any {
			return []any{b.Name, b.Spec.PolicyName, paramRefCell(b.Spec.ParamRef), table.Age(b.CreationTimestamp, now)}
		},
	},
)

var mutatingBindingKind = define(
	registrationKind("MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings"),
	func() *registration.MutatingAdmissionPolicyBinding {
		return &registration.MutatingAdmissionPolicyBinding{}
	},
	func() runtime.Object { return &registration.MutatingAdmissionPolicyBindingList{} },
	strategy[*registration.MutatingAdmissionPolicyBinding]{
		spec:     func(b *registration.MutatingAdmissionPolicyBinding) any { return b.Spec },
		defaults: func(b *registration.MutatingAdmissionPolicyBinding) { defaultMatch(b.Spec.MatchResources) },
		validate: func(b *registration.MutatingAdmissionPolicyBinding) field.ErrorList {
			return validatePolicyBinding(b.Spec.PolicyName, b.Spec.ParamRef, b.Spec.MatchResources, mutatingOperations)
		},
		columns: policyBindingColumns,
		row: func(b *registration.MutatingAdmissionPolicyBinding, now time.Time) []any {
			return []any{b.Name, b.Spec.PolicyName, paramRefCell(b.Spec.ParamRef), table.Age(b.CreationTimestamp, now)}
		},
	},
)

func paramRefCell(r *registration.ParamRef) string {
	switch {
	case r == nil:
		return "<unset>"
	case r.Name == "":
		return metav1.FormatLabelSelector(r.Selector)
	}
	return cmp.Or(r.Namespace, "*") + "/" + r.Name
}

func validatePolicyBinding(policy string, params *registration.ParamRef, match *registration.MatchResources, operations []registration.OperationType) field.ErrorList {
	at := field.NewPath("spec")
	errs := append(validate.RequiredText(policy, at.Child("policyName"), validation.IsDNS1123Subdomain), validateMatch(match, at.Child("matchResources"), operations)...)
	if params == nil {
		return errs
	}
	if at = at.Child("paramRef"); (params.Name == "") == (params.Selector == nil) {
		errs = append(errs, field.Required(at, "exactly one of name or selector is required"))
	}
	return slices.Concat(errs, validate.Invalid(params.Name, content.IsPathSegmentName(params.Name), at.Child("name")),
		metav1validation.ValidateLabelSelector(params.Selector, metav1validation.LabelSelectorValidationOptions{}, at.Child("selector")),
		validate.RequiredOneOf(params.ParameterNotFoundAction, at.Child("parameterNotFoundAction"), "Allow", "Deny"))
}

func validateValidationActions(actions []registration.ValidationAction) (errs field.ErrorList) {
	at, seen := field.NewPath("spec", "validationActions"), validate.Seen{}
	if len(actions) == 0 {
		return field.ErrorList{field.Required(at, "at least one of Deny, Warn and Audit")}
	}
	for i, action := range actions {
		errs = append(append(errs, seen.Add(string(action), at.Index(i))...), validate.RequiredOneOf(&action, at.Index(i), "Audit", "Deny", "Warn")...)
	}
	if seen["Deny"] && seen["Warn"] {
		errs = append(errs, field.Invalid(at, actions, "Deny and Warn are mutually exclusive"))
	}
	return errs
}
