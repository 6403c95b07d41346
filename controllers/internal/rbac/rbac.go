// Package rbac keeps the default ClusterRoles and bindings, and aggregates ClusterRoles. It plans all
// of them together.
package rbac

import (
	"maps"
	"slices"

	rbacv1 "k8s.io/api/rbac/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/auth/rbac/validation"

	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// Controller returns the controller of the default roles and of ClusterRole aggregation.
func Controller(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:          "rights",
		Period:        c.NamespacePeriod,
		Kinds:         []string{res.ClusterRoles, res.ClusterRoleBindings},
		SkipAdmission: true,
		Plan:          Plan,
	}
}

// Plan keeps the default ClusterRoles and bindings, and fills the aggregated ClusterRoles.
func Plan(w *plan.World) (*plan.Plan, error) {
	p := &plan.Plan{}
	for _, wanted := range defaultRoles() {
		role, found, err := plan.Get[*rbacv1.ClusterRole](w, res.ClusterRoles, "", wanted.Name)
		if err != nil {
			return nil, err
		}
		if !found {
			w.PrepareForCreate(wanted)
			p.Add((&plan.Change{}).Create(wanted))
		} else if AutoUpdates(role) {
			p.Add((&plan.Change{}).UpdateIfChanged(role, withDefaults(role, wanted)))
		}
	}
	for _, wanted := range defaultBindings() {
		binding, found, err := plan.Get[*rbacv1.ClusterRoleBinding](w, res.ClusterRoleBindings, "", wanted.Name)
		switch {
		case err != nil:
			return nil, err
		case !found:
			w.PrepareForCreate(wanted)
			p.Add((&plan.Change{}).Create(wanted))
		case !AutoUpdates(binding):
		case binding.RoleRef != wanted.RoleRef: // which never changes: the next pass makes another one
			p.Add((&plan.Change{}).Remove(binding))
		default:
			p.Add((&plan.Change{}).UpdateIfChanged(binding, withSubjects(binding, wanted)))
		}
	}
	if len(p.Chains) > 0 {
		return p, nil // aggregation follows from them, and their changes kick the next pass
	}
	if err := planRetiredRole(w, p); err != nil || len(p.Chains) > 0 {
		return p, err
	}
	return p, planAggregation(w, p)
}

// AutoUpdates reports whether a default may be restored. An administrator opts out with an
// annotation.
func AutoUpdates(obj metav1.Object) bool {
	return obj.GetDeletionTimestamp() == nil && obj.GetAnnotations()[rbacv1.AutoUpdateAnnotationKey] != "false"
}

// withDefaults returns the role with what it lacks of a default one. What was added to
// it stays.
func withDefaults(role, wanted *rbacv1.ClusterRole) *rbacv1.ClusterRole {
	role = role.DeepCopy()
	role.Labels, role.Annotations = overlay(wanted.Labels, role.Labels), overlay(wanted.Annotations, role.Annotations)
	_, missing := validation.Covers(role.Rules, wanted.Rules)
	role.Rules = append(role.Rules, missing...)
	if role.AggregationRule == nil || wanted.AggregationRule == nil {
		role.AggregationRule = wanted.AggregationRule
		return role
	}
	for _, selector := range wanted.AggregationRule.ClusterRoleSelectors {
		if !slices.ContainsFunc(role.AggregationRule.ClusterRoleSelectors, func(s metav1.LabelSelector) bool { return apiequality.Semantic.DeepEqual(s, selector) }) {
			role.AggregationRule.ClusterRoleSelectors = append(role.AggregationRule.ClusterRoleSelectors, selector)
		}
	}
	return role
}

func withSubjects(binding, wanted *rbacv1.ClusterRoleBinding) *rbacv1.ClusterRoleBinding {
	binding = binding.DeepCopy()
	binding.Labels, binding.Annotations = overlay(wanted.Labels, binding.Labels), overlay(wanted.Annotations, binding.Annotations)
	for _, subject := range wanted.Subjects {
		if !slices.Contains(binding.Subjects, subject) {
			binding.Subjects = append(binding.Subjects, subject)
		}
	}
	return binding
}

// overlay returns both maps in one; what the second has wins.
func overlay(under, over map[string]string) map[string]string {
	all := maps.Clone(under)
	if all == nil {
		return over
	}
	maps.Copy(all, over)
	return all
}
