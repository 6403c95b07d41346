package resource

import (
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/validation/path"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
)

var roleKind = define(
	Kind{
		GVK: rbacv1.SchemeGroupVersion.WithKind("Role"), Resource: "roles", Singular: "role",
		Namespaced: true, UnconditionalUpdate: true, CreateOnUpdate: true,
	},
	func() *rbacv1.Role { return &rbacv1.Role{} },
	func() runtime.Object { return &rbacv1.RoleList{} },
	strategy[*rbacv1.Role]{
		name:     pathSegmentName,
		validate: func(r *rbacv1.Role) field.ErrorList { return validateRBACRules(r.Rules, true) },
		columns:  []metav1.TableColumnDefinition{table.NameColumn, table.CreatedColumn},
		row:      func(r *rbacv1.Role, _ time.Time) []any { return []any{r.Name, table.CreatedAt(r)} },
	},
)

// pathSegmentName allows names such as system:discovery, which are not DNS names.
func pathSegmentName(name string, _ bool) []string { return path.IsValidPathSegmentName(name) }

func validateRBACRules(rules []rbacv1.PolicyRule, namespaced bool) field.ErrorList {
	var errs field.ErrorList
	for i := range rules {
		errs = append(errs, validateRBACRule(&rules[i], namespaced, field.NewPath("rules").Index(i))...)
	}
	return errs
}

// validateRBACRule rejects a rule that allows nothing, or names both resources and non-resource URLs.
func validateRBACRule(r *rbacv1.PolicyRule, namespaced bool, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	if len(r.Verbs) == 0 {
		errs = append(errs, field.Required(at.Child("verbs"), "verbs must contain at least one value"))
	}
	if len(r.NonResourceURLs) > 0 {
		urls := at.Child("nonResourceURLs")
		if namespaced {
			errs = append(errs, field.Invalid(urls, r.NonResourceURLs, "namespaced rules cannot apply to non-resource URLs"))
		}
		if len(r.APIGroups) > 0 || len(r.Resources) > 0 || len(r.ResourceNames) > 0 {
			errs = append(errs, field.Invalid(urls, r.NonResourceURLs, "rules cannot apply to both regular resources and non-resource URLs"))
		}
		return errs
	}
	if len(r.APIGroups) == 0 {
		errs = append(errs, field.Required(at.Child("apiGroups"), "resource rules must supply at least one api group"))
	}
	if len(r.Resources) == 0 {
		errs = append(errs, field.Required(at.Child("resources"), "resource rules must supply at least one resource"))
	}
	return errs
}
