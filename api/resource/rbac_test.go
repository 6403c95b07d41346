package resource

import (
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestRulesThatMakeNoSense(t *testing.T) {
	all := samples(t)
	for name, c := range map[string]struct {
		kind string
		rule rbacv1.PolicyRule
		want string // "" for a valid one
	}{
		"no verbs":           {"roles", rbacv1.PolicyRule{APIGroups: []string{""}, Resources: []string{"pods"}}, "rules[0].verbs: Required value: verbs must contain at least one value"},
		"no group":           {"roles", rbacv1.PolicyRule{Verbs: []string{"get"}, Resources: []string{"pods"}}, "rules[0].apiGroups: Required value"},
		"no resource":        {"roles", rbacv1.PolicyRule{Verbs: []string{"get"}, APIGroups: []string{""}}, "rules[0].resources: Required value"},
		"a path in a Role":   {"roles", rbacv1.PolicyRule{Verbs: []string{"get"}, NonResourceURLs: []string{"/metrics"}}, "namespaced rules cannot apply to non-resource URLs"},
		"a path":             {"clusterroles", rbacv1.PolicyRule{Verbs: []string{"get"}, NonResourceURLs: []string{"/metrics"}}, ""},
		"paths and resource": {"clusterroles", rbacv1.PolicyRule{Verbs: []string{"get"}, NonResourceURLs: []string{"/x"}, Resources: []string{"pods"}}, "rules cannot apply to both regular resources and non-resource URLs"},
	} {
		obj := all[c.kind].DeepCopyObject()
		switch r := obj.(type) {
		case *rbacv1.Role:
			r.Rules = []rbacv1.PolicyRule{c.rule}
		case *rbacv1.ClusterRole:
			r.Rules = []rbacv1.PolicyRule{c.rule}
		}
		errs := ForObject(obj).Validate(obj)
		if (len(errs) == 0) != (c.want == "") || c.want != "" && !strings.Contains(errs.ToAggregate().Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, errs, c.want)
		}
	}
	aggregated := all["clusterroles"].DeepCopyObject().(*rbacv1.ClusterRole)
	aggregated.AggregationRule = &rbacv1.AggregationRule{}
	if errs := clusterRoleKind.Validate(aggregated); len(errs) != 1 {
		t.Errorf("an aggregation of nothing: %v", errs)
	}
	aggregated.AggregationRule.ClusterRoleSelectors = []metav1.LabelSelector{{MatchLabels: map[string]string{"a b": "c"}}}
	if errs := clusterRoleKind.Validate(aggregated); len(errs) != 1 {
		t.Errorf("a selector that selects nothing: %v", errs)
	}
}

func TestBindingsThatMakeNoSense(t *testing.T) {
	good := samples(t)["clusterrolebindings"].(*rbacv1.ClusterRoleBinding)
	for name, c := range map[string]struct {
		change func(*rbacv1.ClusterRoleBinding)
		want   string
	}{
		"a role of a namespace": {func(b *rbacv1.ClusterRoleBinding) { b.RoleRef.Kind = "Role" }, `roleRef.kind: Unsupported value: "Role"`},
		"no role":               {func(b *rbacv1.ClusterRoleBinding) { b.RoleRef.Name = "" }, "roleRef.name: Required value"},
		"another group":         {func(b *rbacv1.ClusterRoleBinding) { b.RoleRef.APIGroup = "apps" }, `roleRef.apiGroup: Unsupported value: "apps"`},
		"account of nowhere":    {func(b *rbacv1.ClusterRoleBinding) { b.Subjects[0] = rbacv1.Subject{Kind: "ServiceAccount", Name: "a"} }, "subjects[0].namespace: Required value"},
		"subject of no kind":    {func(b *rbacv1.ClusterRoleBinding) { b.Subjects[0].Kind = "Pod" }, `subjects[0].kind: Unsupported value: "Pod"`},
		"group of a group":      {func(b *rbacv1.ClusterRoleBinding) { b.Subjects[0].APIGroup = "apps" }, `subjects[0].apiGroup: Unsupported value: "apps"`},
	} {
		bad := good.DeepCopy()
		c.change(bad)
		if errs := clusterRoleBindingKind.Validate(bad); len(errs) != 1 || !strings.Contains(errs[0].Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, errs, c.want)
		}
	}
	other := good.DeepCopy()
	other.RoleRef.Name, other.ResourceVersion = "cluster-admin", "7"
	if errs := updateErrors(clusterRoleBindingKind, other, good); len(errs) != 1 || !strings.Contains(errs[0].Error(), "cannot change roleRef") {
		t.Errorf("a binding for another role: %v", errs)
	}
}
