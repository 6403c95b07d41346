package resource

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var roleBindingKind = define(
	Kind{
		GVK: rbacv1.SchemeGroupVersion.WithKind("RoleBinding"), Resource: "rolebindings", Singular: "rolebinding",
		Namespaced: true, UnconditionalUpdate: true, CreateOnUpdate: true,
	},
	func() *rbacv1.RoleBinding { return &rbacv1.RoleBinding{} },
	func() runtime.Object { return &rbacv1.RoleBindingList{} },
	strategy[*rbacv1.RoleBinding]{
		name:     pathSegmentName,
		defaults: func(b *rbacv1.RoleBinding) { defaultBinding(&b.RoleRef, b.Subjects) },
		validate: func(b *rbacv1.RoleBinding) field.ErrorList {
			return validateBinding(b.RoleRef, b.Subjects, true, "ClusterRole", "Role")
		},
		validateUpdate: func(n, o *rbacv1.RoleBinding) field.ErrorList { return validateSameRole(n.RoleRef, o.RoleRef) },
		columns:        bindingColumns,
		row: func(b *rbacv1.RoleBinding, now time.Time) []any {
			return bindingRow(b, b.RoleRef, b.Subjects, now)
		},
	},
)

func defaultBinding(ref *rbacv1.RoleRef, subjects []rbacv1.Subject) {
	if ref.APIGroup == "" {
		ref.APIGroup = rbacv1.GroupName
	}
	for i := range subjects {
		if s := &subjects[i]; s.APIGroup == "" && (s.Kind == rbacv1.UserKind || s.Kind == rbacv1.GroupKind) {
			s.APIGroup = rbacv1.GroupName
		}
	}
}

func validateBinding(ref rbacv1.RoleRef, subjects []rbacv1.Subject, namespaced bool, kinds ...string) field.ErrorList {
	at := field.NewPath("roleRef")
	errs := validate.OneOf(ref.APIGroup, []string{rbacv1.GroupName}, at.Child("apiGroup"))
	errs = append(errs, validate.OneOf(ref.Kind, kinds, at.Child("kind"))...)
	if ref.Name == "" {
		errs = append(errs, field.Required(at.Child("name"), ""))
	} else {
		errs = append(errs, validate.Invalid(ref.Name, pathSegmentName(ref.Name, false), at.Child("name"))...)
	}
	for i := range subjects {
		errs = append(errs, validateSubject(&subjects[i], namespaced, field.NewPath("subjects").Index(i))...)
	}
	return errs
}

func validateSubject(s *rbacv1.Subject, namespaced bool, at *field.Path) field.ErrorList {
	var errs field.ErrorList
	if s.Name == "" {
		errs = append(errs, field.Required(at.Child("name"), ""))
	}
	switch s.Kind {
	case rbacv1.UserKind, rbacv1.GroupKind:
		return append(errs, validate.OneOf(s.APIGroup, []string{rbacv1.GroupName}, at.Child("apiGroup"))...)
	case rbacv1.ServiceAccountKind:
		if s.Name != "" {
			errs = append(errs, validate.Invalid(s.Name, apivalidation.ValidateServiceAccountName(s.Name, false), at.Child("name"))...)
		}
		if !namespaced && s.Namespace == "" {
			errs = append(errs, field.Required(at.Child("namespace"), ""))
		}
		return append(errs, validate.OneOf(s.APIGroup, []string{corev1.GroupName}, at.Child("apiGroup"))...)
	}
	return append(errs, field.NotSupported(at.Child("kind"), s.Kind, []string{rbacv1.ServiceAccountKind, rbacv1.UserKind, rbacv1.GroupKind}))
}

// validateSameRole makes roleRef immutable: permission to change the subjects of a binding must not
// grant another role.
func validateSameRole(n, o rbacv1.RoleRef) field.ErrorList {
	if n == o {
		return nil
	}
	return field.ErrorList{field.Invalid(field.NewPath("roleRef"), n, "cannot change roleRef")}
}

var bindingColumns = []metav1.TableColumnDefinition{
	table.NameColumn,
	table.Column("Role", "string", rbacv1.RoleBinding{}.SwaggerDoc()["roleRef"]),
	table.AgeColumn,
	table.WideColumn("Users", "string", "Users in the roleBinding"),
	table.WideColumn("Groups", "string", "Groups in the roleBinding"),
	table.WideColumn("ServiceAccounts", "string", "ServiceAccounts in the roleBinding"),
}

func bindingRow(b metav1.Object, ref rbacv1.RoleRef, subjects []rbacv1.Subject, now time.Time) []any {
	var users, groups, accounts []string
	for _, s := range subjects {
		switch s.Kind {
		case rbacv1.UserKind:
			users = append(users, s.Name)
		case rbacv1.GroupKind:
			groups = append(groups, s.Name)
		case rbacv1.ServiceAccountKind:
			accounts = append(accounts, s.Namespace+"/"+s.Name)
		}
	}
	return []any{b.GetName(), ref.Kind + "/" + ref.Name, table.Age(b.GetCreationTimestamp(), now),
		strings.Join(users, ", "), strings.Join(groups, ", "), strings.Join(accounts, ", ")}
}
