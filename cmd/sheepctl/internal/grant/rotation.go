package grant

import (
	"context"
	"fmt"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire/access"
)

// annotationNeedsRenewal says that a new CA has ended a grant's kubeconfigs. It repeats access.AnnotationRenewed, so
// the next renewal voids it.
const annotationNeedsRenewal = "shepherd.io/access-needs-renewal"

func needsRenewal(grant *rbacv1.ClusterRoleBinding) bool {
	renewed, isMarked := grant.Annotations[annotationNeedsRenewal]
	return isMarked && renewed == grant.Annotations[access.AnnotationRenewed]
}

// DemandRenewal marks a grant after a replacement of the CA. It returns the command that renews the grant with its roles.
func (m *Manager) DemandRenewal(ctx context.Context, g Grant) (command string, _ error) {
	binding, err := m.Client.RbacV1().ClusterRoleBindings().Get(ctx, g.User, metav1.GetOptions{})
	if err != nil {
		return "", err
	}
	if _, err := m.annotate(ctx, binding, map[string]any{annotationNeedsRenewal: binding.Annotations[access.AnnotationRenewed]}); err != nil {
		return "", err
	}
	role := "--role " + binding.RoleRef.Name
	if binding.RoleRef.Name == access.BaseRole {
		own, err := m.Client.RbacV1().RoleBindings("").List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + g.User})
		if err != nil {
			return "", err
		}
		if len(own.Items) > 0 {
			role = "--role " + own.Items[0].RoleRef.Name + " --namespace " + own.Items[0].Namespace
		}
	}
	const day = 24 * time.Hour
	days := min(max(time.Until(g.Expires), 0)/day+1, access.MaxLifetime/day) // a renewal cannot shorten a grant
	return fmt.Sprintf("sheepctl access grant %s %s --expires %dd", g.Name, role, int(days)), nil
}
