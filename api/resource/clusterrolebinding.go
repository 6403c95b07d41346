package resource

import (
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

var clusterRoleBindingKind = define(
	Kind{
		GVK: rbacv1.SchemeGroupVersion.WithKind("ClusterRoleBinding"), Resource: "clusterrolebindings", Singular: "clusterrolebinding",
		UnconditionalUpdate: true, CreateOnUpdate: true,
	},
	func() *rbacv1.ClusterRoleBinding { return &rbacv1.ClusterRoleBinding{} },
	func() runtime.Object { return &rbacv1.ClusterRoleBindingList{} },
	strategy[*rbacv1.ClusterRoleBinding]{
		name:     pathSegmentName,
		defaults: func(b *rbacv1.ClusterRoleBinding) { defaultBinding(&b.RoleRef, b.Subjects) },
		validate: func(b *rbacv1.ClusterRoleBinding) field.ErrorList {
			return validateBinding(b.RoleRef, b.Subjects, false, "ClusterRole")
		},
		validateUpdate: func(n, o *rbacv1.ClusterRoleBinding) field.ErrorList { return validateSameRole(n.RoleRef, o.RoleRef) },
		columns:        bindingColumns,
		row: func(b *rbacv1.ClusterRoleBinding, now time.Time) []any {
			return bindingRow(b, b.RoleRef, b.Subjects, now)
		},
	},
)
