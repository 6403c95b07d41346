package resource

import (
	"slices"
	"strings"
	"time"

	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// A FlowSchema assigns requests to a priority level.
var flowSchemaKind = define(
	Kind{
		GVK: flowcontrolv1.SchemeGroupVersion.WithKind("FlowSchema"), Resource: "flowschemas", Singular: "flowschema",
		UnconditionalUpdate: true,
	},
	func() *flowcontrolv1.FlowSchema { return &flowcontrolv1.FlowSchema{} },
	func() runtime.Object { return &flowcontrolv1.FlowSchemaList{} },
	strategy[*flowcontrolv1.FlowSchema]{
		defaults:  func(s *flowcontrolv1.FlowSchema) { defaults.Value(&s.Spec.MatchingPrecedence, 1000) },
		create:    func(s *flowcontrolv1.FlowSchema) { s.Status = flowcontrolv1.FlowSchemaStatus{} },
		setStatus: func(dst, src *flowcontrolv1.FlowSchema) { dst.Status = src.Status },
		spec:      func(s *flowcontrolv1.FlowSchema) any { return &s.Spec },
		validate:  validateFlowSchema,
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("PriorityLevel", "string", "The priority level of matching requests."),
			table.Column("MatchingPrecedence", "string", "The matching schema with the lowest number applies."),
			table.Column("DistinguisherMethod", "string", "How matching requests are divided into queues."),
			table.AgeColumn,
			table.Column("MissingPL", "string", "Whether the priority level is missing."),
		},
		row: func(s *flowcontrolv1.FlowSchema, now time.Time) []any {
			method, missing := table.None, "?"
			if m := s.Spec.DistinguisherMethod; m != nil {
				method = string(m.Type)
			}
			for _, c := range s.Status.Conditions {
				if c.Type == flowcontrolv1.FlowSchemaConditionDangling {
					missing = string(c.Status)
				}
			}
			return []any{s.Name, s.Spec.PriorityLevelConfiguration.Name, int64(s.Spec.MatchingPrecedence), method, table.Age(s.CreationTimestamp, now), missing}
		},
	},
)

func validateFlowSchema(s *flowcontrolv1.FlowSchema) field.ErrorList {
	minimum := int32(2)
	if s.Name == flowcontrolv1.FlowSchemaNameExempt {
		minimum = 1
	}
	errs := validate.Between(s.Spec.MatchingPrecedence, minimum, flowcontrolv1.FlowSchemaMaxMatchingPrecedence, specPath.Child("matchingPrecedence"))
	errs = append(errs, validateFlowName(s.Spec.PriorityLevelConfiguration.Name, validation.IsDNS1123Subdomain, specPath.Child("priorityLevelConfiguration", "name"))...)
	if m := s.Spec.DistinguisherMethod; m != nil {
		errs = append(errs, validate.OneOf(string(m.Type), []string{"ByNamespace", "ByUser"}, specPath.Child("distinguisherMethod", "type"))...)
	}
	for i := range s.Spec.Rules {
		errs = append(errs, validateFlowRule(&s.Spec.Rules[i], specPath.Child("rules").Index(i))...)
	}
	return errs
}

func validateFlowRule(rule *flowcontrolv1.PolicyRulesWithSubjects, at *field.Path) (errs field.ErrorList) {
	if len(rule.Subjects) == 0 {
		errs = append(errs, field.Required(at.Child("subjects"), "must have at least one subject"))
	}
	for i, subject := range rule.Subjects {
		errs = append(errs, validateFlowSubject(subject, at.Child("subjects").Index(i))...)
	}
	if len(rule.ResourceRules)+len(rule.NonResourceRules) == 0 {
		errs = append(errs, field.Required(at, "must have resourceRules or nonResourceRules"))
	}
	for i, r := range rule.ResourceRules {
		at := at.Child("resourceRules").Index(i)
		errs = append(errs, validateFlowList(r.Verbs, checkFlowVerb, at.Child("verbs"))...)
		errs = append(errs, validateFlowList(r.APIGroups, nil, at.Child("apiGroups"))...)
		errs = append(errs, validateFlowList(r.Resources, nil, at.Child("resources"))...)
		if !r.ClusterScope || len(r.Namespaces) > 0 {
			errs = append(errs, validateFlowList(r.Namespaces, validation.IsDNS1123Label, at.Child("namespaces"))...)
		}
	}
	for i, r := range rule.NonResourceRules {
		at := at.Child("nonResourceRules").Index(i)
		errs = append(errs, validateFlowList(r.Verbs, checkFlowVerb, at.Child("verbs"))...)
		errs = append(errs, validateFlowList(r.NonResourceURLs, checkFlowURL, at.Child("nonResourceURLs"))...)
	}
	return errs
}

func validateFlowSubject(s flowcontrolv1.Subject, at *field.Path) field.ErrorList {
	errs := validate.OneOf(string(s.Kind), []string{"Group", "ServiceAccount", "User"}, at.Child("kind"))
	if len(errs) > 0 {
		return errs
	}
	errs = slices.Concat(
		validate.UnionMember(s.Kind, "User", s.User != nil, at.Child("user")),
		validate.UnionMember(s.Kind, "Group", s.Group != nil, at.Child("group")),
		validate.UnionMember(s.Kind, "ServiceAccount", s.ServiceAccount != nil, at.Child("serviceAccount")))
	switch {
	case len(errs) > 0:
		return errs
	case s.User != nil:
		return validateFlowName(s.User.Name, nil, at.Child("user", "name"))
	case s.Group != nil:
		return validateFlowName(s.Group.Name, nil, at.Child("group", "name"))
	case s.ServiceAccount.Name != flowcontrolv1.NameAll:
		errs = validateFlowName(s.ServiceAccount.Name, validation.IsDNS1123Subdomain, at.Child("serviceAccount", "name"))
	}
	return append(errs, validateFlowName(s.ServiceAccount.Namespace, validation.IsDNS1123Label, at.Child("serviceAccount", "namespace"))...)
}

// validateFlowName checks a required name. check may be nil.
func validateFlowName(name string, check func(string) []string, at *field.Path) field.ErrorList {
	switch {
	case name == "":
		return field.ErrorList{field.Required(at, "")}
	case check == nil:
		return nil
	}
	return validate.Invalid(name, check(name), at)
}

// validateFlowList checks a list that is either ["*"] or some values. check may be nil.
func validateFlowList(values []string, check func(string) []string, at *field.Path) (errs field.ErrorList) {
	switch wildcard := slices.Contains(values, "*"); {
	case len(values) == 0:
		return field.ErrorList{field.Required(at, "must have at least one value")}
	case wildcard && len(values) > 1:
		return field.ErrorList{field.Invalid(at, values, "'*' must be the only value")}
	case wildcard || check == nil:
		return nil
	}
	for i, value := range values {
		errs = append(errs, validate.Invalid(value, check(value), at.Index(i))...)
	}
	return errs
}

func checkFlowVerb(verb string) []string {
	verbs := []string{"create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"}
	if !slices.Contains(verbs, verb) {
		return []string{"must be one of " + strings.Join(verbs, ", ")}
	}
	return nil
}

func checkFlowURL(url string) []string {
	if !strings.HasPrefix(url, "/") || strings.Contains(url, "//") || strings.ContainsAny(strings.TrimSuffix(url, "/*"), "* ") {
		return []string{"must be a path such as /healthz or /healthz/*"}
	}
	return nil
}
