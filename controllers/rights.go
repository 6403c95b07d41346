package controllers

import (
	"fmt"
	"maps"
	"slices"

	rbacv1 "k8s.io/api/rbac/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/component-helpers/auth/rbac/validation"

	"github.com/shepherd-project/shepherd/fsm"
)

// maxGathered bounds the rules that a ClusterRole gathers from others, in bytes.
const maxGathered = 1 << 20

// rbacController returns the controller of the default roles and of ClusterRole aggregation.
func rbacController(c *Config) controller {
	return controller{
		name:   "rights",
		period: c.NamespacePeriod,
		kinds:  []string{resClusterRoles, resClusterRoleBindings, fsm.ReservationResource},
		kicks:  kicksOnLevel,
		exempt: true,
		plan:   planRights,
	}
}

// planRights keeps the ClusterRoles and bindings that every cluster has, and fills the
// ClusterRoles that gather the rules of others.
func planRights(w *world) (*plan, error) {
	p := &plan{}
	for _, wanted := range defaultRoles() {
		role, found, err := get[*rbacv1.ClusterRole](w, resClusterRoles, "", wanted.Name)
		if err != nil {
			return nil, err
		}
		if !found {
			w.born(wanted)
			p.add((&change{}).create(wanted))
		} else if mayUpdate(role) {
			p.add((&change{}).updateIfNew(role, withDefaults(role, wanted)))
		}
	}
	for _, wanted := range defaultBindings() {
		binding, found, err := get[*rbacv1.ClusterRoleBinding](w, resClusterRoleBindings, "", wanted.Name)
		switch {
		case err != nil:
			return nil, err
		case !found:
			w.born(wanted)
			p.add((&change{}).create(wanted))
		case !mayUpdate(binding):
		case binding.RoleRef != wanted.RoleRef: // which never changes: the next pass makes another one
			p.add((&change{}).remove(binding))
		default:
			p.add((&change{}).updateIfNew(binding, withSubjects(binding, wanted)))
		}
	}
	if len(p.chains) > 0 {
		return p, nil // what is gathered follows from them, and their changes kick the next pass
	}
	if err := w.planRetiredRole(p); err != nil || len(p.chains) > 0 {
		return p, err
	}
	return p, w.planGathering(p)
}

// mayUpdate: an administrator keeps a default as it is with an annotation.
func mayUpdate(obj metav1.Object) bool {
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

// updateIfNew is update, or nothing where both are the same.
func (c *change) updateIfNew(old, obj object) *change {
	if apiequality.Semantic.DeepEqual(old, obj) {
		return c
	}
	return c.update(old, obj)
}

// planGathering gives each ClusterRole with an aggregation rule the rules of those that it
// selects, and no others.
func (w *world) planGathering(p *plan) error {
	roles, err := list[*rbacv1.ClusterRole](w, resClusterRoles, "")
	if err != nil {
		return err
	}
	for _, role := range roles {
		if role.AggregationRule == nil || role.DeletionTimestamp != nil {
			continue
		}
		c := &change{}
		rules, err := gather(c, role, roles)
		if err != nil {
			p.problem(describe(role, err))
			continue
		}
		if apiequality.Semantic.DeepEqual(role.Rules, rules) {
			continue
		}
		updated := role.DeepCopy()
		updated.Rules = rules
		p.add(c.update(role, updated))
	}
	return nil
}

// gather joins the rules of the roles that role selects. The change is to find these as
// they are now: a right that is taken away must not come back.
func gather(c *change, role *rbacv1.ClusterRole, roles []*rbacv1.ClusterRole) ([]rbacv1.PolicyRule, error) {
	var selectors []labels.Selector
	for i := range role.AggregationRule.ClusterRoleSelectors {
		selector, err := metav1.LabelSelectorAsSelector(&role.AggregationRule.ClusterRoleSelectors[i])
		if err != nil {
			return nil, fmt.Errorf("selector %d: %w", i, err)
		}
		selectors = append(selectors, selector)
	}
	var rules []rbacv1.PolicyRule
	seen, size := map[string]bool{}, 0
	for _, other := range roles {
		if other.Name == role.Name || !slices.ContainsFunc(selectors, func(s labels.Selector) bool { return s.Matches(labels.Set(other.Labels)) }) {
			continue
		}
		c.same(other)
		for i := range other.Rules {
			encoded, err := other.Rules[i].Marshal()
			if err != nil {
				return nil, err
			}
			if seen[string(encoded)] {
				continue
			}
			if size += len(encoded); size > maxGathered {
				return nil, fmt.Errorf("the aggregated ClusterRole rules exceed %d bytes: select fewer ClusterRoles", maxGathered)
			}
			seen[string(encoded)] = true
			rules = append(rules, *other.Rules[i].DeepCopy())
		}
	}
	return rules, nil
}
