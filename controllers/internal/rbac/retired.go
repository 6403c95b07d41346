package rbac

import (
	"maps"
	"slices"

	rbacv1 "k8s.io/api/rbac/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// retiredMetricsReader is a ClusterRole that earlier versions created. The manifests of
// metrics-server and kube-prometheus have one of that name.
func retiredMetricsReader() *rbacv1.ClusterRole {
	return aggregateTo("view", clusterRole("system:aggregated-metrics-reader", Rule(ReadVerbs, "metrics.k8s.io", "nodes pods")))
}

// planRetiredRole removes that role, unless somebody has changed or bound it.
func planRetiredRole(w *plan.World, p *plan.Plan) error {
	ours := retiredMetricsReader()
	role, found, err := plan.Get[*rbacv1.ClusterRole](w, res.ClusterRoles, "", ours.Name)
	if !found || !AutoUpdates(role) {
		return err
	}
	sameMetadata := maps.Equal(role.Labels, ours.Labels) && maps.Equal(role.Annotations, ours.Annotations)
	unedited := sameMetadata && apiequality.Semantic.DeepEqual(role.Rules, ours.Rules)
	if !unedited {
		return err
	}
	global, err := plan.List[*rbacv1.ClusterRoleBinding](w, res.ClusterRoleBindings, "")
	if err != nil {
		return err
	}
	local, err := plan.List[*rbacv1.RoleBinding](w, "rolebindings.rbac.authorization.k8s.io", "")
	if err != nil {
		return err
	}
	ref := rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: ours.Name}
	if !slices.ContainsFunc(global, func(b *rbacv1.ClusterRoleBinding) bool { return b.RoleRef == ref }) &&
		!slices.ContainsFunc(local, func(b *rbacv1.RoleBinding) bool { return b.RoleRef == ref }) {
		p.Add((&plan.Change{}).Delete(role, w.Now))
		return nil
	}
	// It stays for its bindings. With the upstream order of its rule, applying upstream's is no conflict.
	kept := role.DeepCopy()
	kept.Rules[0].Resources = []string{"pods", "nodes"}
	p.Add((&plan.Change{}).Update(role, kept))
	return nil
}
