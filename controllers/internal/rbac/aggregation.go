package rbac

import (
	"fmt"
	"slices"

	rbacv1 "k8s.io/api/rbac/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// maxAggregatedBytes limits the size of an aggregated ClusterRole's rules.
const maxAggregatedBytes = 1 << 20

// planAggregation gives each ClusterRole with an aggregation rule the rules of those that it
// selects, and no others.
func planAggregation(w *plan.World, p *plan.Plan) error {
	roles, err := plan.List[*rbacv1.ClusterRole](w, res.ClusterRoles, "")
	if err != nil {
		return err
	}
	for _, role := range roles {
		if role.AggregationRule == nil || role.DeletionTimestamp != nil {
			continue
		}
		c := &plan.Change{}
		rules, err := aggregateRules(c, role, roles)
		if err != nil {
			p.AddProblem(plan.ObjectError(role, err))
			continue
		}
		if apiequality.Semantic.DeepEqual(role.Rules, rules) {
			continue
		}
		updated := role.DeepCopy()
		updated.Rules = rules
		p.Add(c.Update(role, updated))
	}
	return nil
}

// aggregateRules joins the rules of the roles that role selects. The change requires those to be
// unchanged: a revoked permission must not come back.
func aggregateRules(c *plan.Change, role *rbacv1.ClusterRole, roles []*rbacv1.ClusterRole) ([]rbacv1.PolicyRule, error) {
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
		c.IfUnchanged(other)
		for i := range other.Rules {
			encoded, err := other.Rules[i].Marshal()
			if err != nil {
				return nil, err
			}
			if seen[string(encoded)] {
				continue
			}
			if size += len(encoded); size > maxAggregatedBytes {
				return nil, fmt.Errorf("the aggregated ClusterRole rules exceed %d bytes: select fewer ClusterRoles", maxAggregatedBytes)
			}
			seen[string(encoded)] = true
			rules = append(rules, *other.Rules[i].DeepCopy())
		}
	}
	return rules, nil
}
