package rbac

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

func testRole(name string, rules ...rbacv1.PolicyRule) *rbacv1.ClusterRole {
	return &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: name}, Rules: rules}
}

// allows says whether a rule of the role has verb and resource.
func allows(c *plantest.Cluster, role, verb, resource string) bool {
	return slices.ContainsFunc(plantest.Read(c, testRole(role)).Rules, func(r rbacv1.PolicyRule) bool {
		return slices.Contains(r.Verbs, verb) && slices.Contains(r.Resources, resource)
	})
}

func TestDefaultRolesAreValidAndGathered(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.Settle(Plan)
		for _, role := range plantest.All[*rbacv1.ClusterRole](c, res.ClusterRoles, "") {
			if errs := resource.ForObject(role).Validate(role); len(errs) > 0 {
				t.Errorf("%s: %v", role.Name, errs)
			}
		}
		for _, b := range plantest.All[*rbacv1.ClusterRoleBinding](c, res.ClusterRoleBindings, "") {
			if errs := resource.ForObject(b).Validate(b); len(errs) > 0 || !c.Exists(testRole(b.RoleRef.Name)) {
				t.Errorf("%s: %v", b.Name, errs)
			}
		}
		for _, tt := range []struct {
			verb, resource string
			roles          string // that allow it
		}{
			{"get", "pods", "admin edit view"},
			{"list", "nodes", "admin edit view"}, // of metrics.k8s.io, for kubectl top
			{"get", "secrets", "admin edit"},
			{"update", "deployments", "admin edit"},
			{"create", "rolebindings", "admin"},
			{"delete", "nodes", ""},
			{"update", "endpointslices", ""}, // with it one can lead a Service's clients anywhere
		} {
			for _, role := range []string{"admin", "edit", "view"} {
				if got := allows(c, role, tt.verb, tt.resource); got != slices.Contains(strings.Fields(tt.roles), role) {
					t.Errorf("%s may %s %s: %v", role, tt.verb, tt.resource, got)
				}
			}
		}
	})
}

func TestDefaultRolesAreKept(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.Settle(Plan)
		extra := Rule("get", "example.com", "widgets")
		plantest.Edit(c, testRole("system:basic-user"), func(r *rbacv1.ClusterRole) { r.Rules = []rbacv1.PolicyRule{extra} })
		plantest.Edit(c, testRole("system:discovery"), func(r *rbacv1.ClusterRole) {
			r.Rules, r.Annotations = nil, map[string]string{rbacv1.AutoUpdateAnnotationKey: "false"}
		})
		plantest.Remove(c, testRole("view"))
		binding := &rbacv1.ClusterRoleBinding{ObjectMeta: metav1.ObjectMeta{Name: "cluster-admin"}}
		plantest.Edit(c, binding, func(b *rbacv1.ClusterRoleBinding) { b.RoleRef.Name = "view" })
		c.Settle(Plan)
		if !allows(c, "system:basic-user", "create", "selfsubjectaccessreviews") || !allows(c, "system:basic-user", "get", "widgets") {
			t.Error("a default rule did not come back, or an added one is gone")
		}
		if rules := plantest.Read(c, testRole("system:discovery")).Rules; len(rules) > 0 {
			t.Errorf("a role that is to be left alone got %v", rules)
		}
		if !allows(c, "view", "get", "pods") {
			t.Error("a default role that was deleted did not come back")
		}
		if ref := plantest.Read(c, binding).RoleRef.Name; ref != "cluster-admin" {
			t.Errorf("cluster-admin is bound to %s", ref)
		}
	})
}

func TestRulesAreGatheredByLabels(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		c.Settle(Plan)
		widgets := testRole("widgets-view", Rule("get", "example.com", "widgets"))
		widgets.Labels = map[string]string{aggregateLabel + "view": "true"}
		plantest.Create(c, widgets)
		c.Settle(Plan)
		for _, role := range []string{"view", "edit", "admin"} {
			if !allows(c, role, "get", "widgets") {
				t.Errorf("%s lacks the rule of a role with its label", role)
			}
		}
		plantest.Remove(c, widgets)
		c.Settle(Plan)
		for _, role := range []string{"view", "edit", "admin"} {
			if allows(c, role, "get", "widgets") {
				t.Errorf("%s keeps the rule of a role that is gone", role)
			}
		}
	})
}

func TestRetiredMetricsReader(t *testing.T) {
	for _, use := range []string{"unused", "bound", "adopted"} {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			role := plantest.Create(c, retiredMetricsReader())
			switch use {
			case "bound":
				plantest.Create(c, &rbacv1.RoleBinding{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "top"}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: role.Name}})
			case "adopted":
				plantest.Edit(c, role, func(r *rbacv1.ClusterRole) { r.Labels["k8s-app"] = "metrics-server" })
			}
			c.Settle(Plan)
			if c.Exists(role) != (use != "unused") {
				t.Errorf("%s: exists is %v", use, c.Exists(role))
			}
			if rules := fmt.Sprint(plantest.Read(c, aggregatedRole("view")).Rules); !strings.Contains(rules, "metrics.k8s.io") {
				t.Errorf("%s: view cannot read metrics", use)
			}
		})
	}
}
