package resource

import (
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
)

var clusterRoleKind = define(
	Kind{
		GVK: rbacv1.SchemeGroupVersion.WithKind("ClusterRole"), Resource: "clusterroles", Singular: "clusterrole",
		UnconditionalUpdate: true, CreateOnUpdate: true,
	},
	func() *rbacv1.ClusterRole { return &rbacv1.ClusterRole{} },
	func() runtime.Object { return &rbacv1.ClusterRoleList{} },
	strategy[*rbacv1.ClusterRole]{
		name:     pathSegmentName,
		validate: validateClusterRole,
		columns:  []metav1.TableColumnDefinition{table.NameColumn, table.CreatedColumn},
		row:      func(r *rbacv1.ClusterRole, _ time.Time) []any { return []any{r.Name, table.CreatedAt(r)} },
	},
)

func validateClusterRole(r *rbacv1.ClusterRole) field.ErrorList {
	errs := validateRBACRules(r.Rules, false)
	if r.AggregationRule == nil {
		return errs
	}
	at := field.NewPath("aggregationRule", "clusterRoleSelectors")
	selectors := r.AggregationRule.ClusterRoleSelectors
	if len(selectors) == 0 {
		errs = append(errs, field.Required(at, "at least one clusterRoleSelector required if aggregationRule is non-nil"))
	}
	for i := range selectors {
		errs = append(errs, metav1validation.ValidateLabelSelector(&selectors[i], metav1validation.LabelSelectorValidationOptions{}, at.Index(i))...)
	}
	return errs
}
