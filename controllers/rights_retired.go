package controllers

import (
	"maps"
	"slices"

	rbacv1 "k8s.io/api/rbac/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"

	"github.com/shepherd-project/shepherd/fsm"
)

// retiredMetricsReader is a ClusterRole that earlier versions created. The manifests of
// metrics-server and kube-prometheus have one of that name.
func retiredMetricsReader() *rbacv1.ClusterRole {
	return partOf("view", clusterRole("system:aggregated-metrics-reader", may(reads, "metrics.k8s.io", "nodes pods")))
}

// planRetiredRole removes that role once no older server can bring it back, unless somebody has
// changed or bound it.
func (w *world) planRetiredRole(p *plan) error {
	ours := retiredMetricsReader()
	role, found, err := get[*rbacv1.ClusterRole](w, resClusterRoles, "", ours.Name)
	if !found || !mayUpdate(role) || w.view.Level() < fsm.LevelExtensions || !maps.Equal(role.Labels, ours.Labels) ||
		!maps.Equal(role.Annotations, ours.Annotations) || !apiequality.Semantic.DeepEqual(role.Rules, ours.Rules) {
		return err
	}
	global, err := list[*rbacv1.ClusterRoleBinding](w, resClusterRoleBindings, "")
	if err != nil {
		return err
	}
	local, err := list[*rbacv1.RoleBinding](w, "rolebindings.rbac.authorization.k8s.io", "")
	if err != nil {
		return err
	}
	ref := rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: ours.Name}
	if !slices.ContainsFunc(global, func(b *rbacv1.ClusterRoleBinding) bool { return b.RoleRef == ref }) &&
		!slices.ContainsFunc(local, func(b *rbacv1.RoleBinding) bool { return b.RoleRef == ref }) {
		p.add((&change{}).delete(role, w.now))
		return nil
	}
	// It stays for its bindings. With the upstream order of its rule, applying upstream's is no conflict.
	kept := role.DeepCopy()
	kept.Rules[0].Resources = []string{"pods", "nodes"}
	p.add((&change{}).update(role, kept))
	return nil
}
