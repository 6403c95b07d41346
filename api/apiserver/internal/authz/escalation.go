package authz

import (
	"errors"
	"fmt"
	"strings"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/rbac"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// clusterAdminRules are the permissions of cluster-admin.
var clusterAdminRules = []rbacv1.PolicyRule{
	{Verbs: []string{"*"}, APIGroups: []string{"*"}, Resources: []string{"*"}},
	{Verbs: []string{"*"}, NonResourceURLs: []string{"*"}},
}

// checkGrant prevents privilege escalation: a role or binding must not grant permissions that its
// writer lacks. The verbs escalate and bind lift that restriction for a role.
func (a *Authorizer) checkGrant(view *fsm.View, id authn.Identity, info request.Info, old, obj runtime.Object) error {
	switch o := obj.(type) {
	case *rbacv1.Role:
		if before, ok := old.(*rbacv1.Role); ok && apiequality.Semantic.DeepEqual(before.Rules, o.Rules) {
			return nil
		}
		info.Name = o.Name
		return a.checkEscalation(id, info, o.Rules)
	case *rbacv1.ClusterRole:
		before, ok := old.(*rbacv1.ClusterRole)
		if ok && apiequality.Semantic.DeepEqual(before.Rules, o.Rules) && apiequality.Semantic.DeepEqual(before.AggregationRule, o.AggregationRule) &&
			apiequality.Semantic.DeepEqual(before.Labels, o.Labels) { // labels aggregate a role into others
			return nil
		}
		info.Name = o.Name
		aggregated := ok && before.AggregationRule != nil
		if o.AggregationRule != nil || aggregated { // it can aggregate any rule later
			if a.checkEscalation(id, info, clusterAdminRules) != nil {
				return apierrors.NewForbidden(info.GroupResource(), o.Name, errors.New("must have cluster-admin privileges to use the aggregationRule"))
			}
		}
		return a.checkEscalation(id, info, o.Rules)
	case *rbacv1.RoleBinding:
		before, ok := old.(*rbacv1.RoleBinding)
		if ok && apiequality.Semantic.DeepEqual(before.Subjects, o.Subjects) {
			return nil
		}
		info.Name = o.Name
		return a.checkBinding(view, id, info, o.RoleRef)
	case *rbacv1.ClusterRoleBinding:
		before, ok := old.(*rbacv1.ClusterRoleBinding)
		if ok && apiequality.Semantic.DeepEqual(before.Subjects, o.Subjects) {
			return nil
		}
		info.Name = o.Name
		return a.checkBinding(view, id, info, o.RoleRef)
	case *corev1.Namespace:
		if before, ok := old.(*corev1.Namespace); ok {
			return a.checkPodSecurityLock(id, info, before, o)
		}
	case *certificatesv1.CertificateSigningRequest:
		return a.checkSigner(id, info, old, o)
	}
	return nil
}

// checkBinding is checkCovered for the role of a binding, unless the caller may bind that role.
func (a *Authorizer) checkBinding(view *fsm.View, id authn.Identity, info request.Info, ref rbacv1.RoleRef) error {
	bind := info
	bind.Verb, bind.Name = "bind", ref.Name
	var rules []rbacv1.PolicyRule
	var found bool
	var err error
	if ref.Kind == "Role" {
		var role *rbacv1.Role
		bind.GVR.Resource = "roles"
		if role, found, err = resource.Get[*rbacv1.Role](a.decoder, view, bind.GroupResource().String(), info.Namespace, ref.Name); found {
			rules = role.Rules
		}
	} else {
		var role *rbacv1.ClusterRole
		bind.GVR.Resource = "clusterroles"
		if role, found, err = resource.Get[*rbacv1.ClusterRole](a.decoder, view, bind.GroupResource().String(), "", ref.Name); found {
			rules = role.Rules
		}
	}
	may := false
	if err == nil {
		may, err = a.allows(id, bind)
	}
	switch {
	case err != nil:
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	case may:
		return nil
	case !found:
		return apierrors.NewNotFound(bind.GroupResource(), ref.Name)
	}
	return a.checkCovered(id, info, rules)
}

// checkEscalation is checkCovered, unless the caller may escalate the role.
func (a *Authorizer) checkEscalation(id authn.Identity, info request.Info, rules []rbacv1.PolicyRule) error {
	escalate := info
	escalate.Verb = "escalate"
	may, err := a.allows(id, escalate)
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	if may {
		return nil
	}
	return a.checkCovered(id, info, rules)
}

// checkCovered requires the caller to hold all permissions in rules.
func (a *Authorizer) checkCovered(id authn.Identity, info request.Info, rules []rbacv1.PolicyRule) error {
	index, err := a.rbac.In(info.Namespace)
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	missing, err := index.Missing(id.RBACUser(), rules)
	if err != nil {
		return apierrors.NewForbidden(info.GroupResource(), info.Name, fmt.Errorf("%w: divide them among several roles", err))
	}
	if len(missing) == 0 {
		return nil
	}
	texts := make([]string, len(missing))
	for i, rule := range missing {
		texts[i] = rbac.Text(rule)
	}
	return apierrors.NewForbidden(info.GroupResource(), info.Name, fmt.Errorf(
		"user %q (groups=%q) is attempting to grant RBAC permissions not currently held:\n%s", id.User, id.Groups, strings.Join(texts, "\n")))
}
