package grant

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire/access"
)

// plan is what a Request does.
type plan struct {
	// old is the grant that goes on, and expired one that is replaced. Both are nil for a new name.
	old, expired *rbacv1.ClusterRoleBinding
	// addsRole gives old a role in another namespace.
	addsRole, renews, writesFile bool
	// now is the cluster's time, if the request chooses an expiry for old.
	now time.Time
}

// plan changes nothing, and has all refusals.
func (m *Manager) plan(ctx context.Context, r Request, role rbacv1.RoleRef) (p plan, err error) {
	old, err := m.Client.RbacV1().ClusterRoleBindings().Get(ctx, access.UserPrefix+r.Name, metav1.GetOptions{})
	if ignoreNotFound(err) != nil {
		return p, err
	}
	if err == nil {
		p.old = old
		if expires, err := access.Expiry(old); err == nil && !time.Now().Before(expires) {
			p.old, p.expired = nil, old
		}
	}
	if p.old != nil {
		if p.addsRole, err = m.lacksRole(ctx, r, role, p.old); err != nil {
			return p, err
		}
	}
	_, statErr := os.Lstat(r.File)
	fileExists := statErr == nil
	choosesExpiry := p.old != nil && (!p.addsRole || r.HasLifetime)
	// The earlier files gain an added role, so it needs none. Only a new file can have a later expiry.
	p.writesFile = !p.addsRole || r.HasFile || (r.HasLifetime && !fileExists)
	p.renews = choosesExpiry && p.writesFile
	if p.writesFile && fileExists {
		return p, fmt.Errorf("%s exists: remove it, or name another file with --file", r.File)
	}
	if !choosesExpiry {
		return p, nil
	}
	p.now, err = m.checkExpiry(ctx, r, p.old)
	return p, err
}

// lacksRole reports whether a request adds a role to a grant. It refuses to change a role, and to add one in all
// namespaces, which a renewal without its flags would otherwise do.
func (m *Manager) lacksRole(ctx context.Context, r Request, role rbacv1.RoleRef, grant *rbacv1.ClusterRoleBinding) (bool, error) {
	_, unreadable := access.Expiry(grant)
	isOtherClusterRole := r.Namespace == "" && grant.RoleRef != role
	if unreadable != nil || grant.DeletionTimestamp != nil || isOtherClusterRole {
		return false, fmt.Errorf("%s has access already: to renew it, give a role and a namespace that `sheepctl access list` shows; "+
			"to add a role, give another --namespace; to replace it, first run `sheepctl access revoke %[1]s`", r.Name)
	}
	if r.Namespace == "" {
		return false, nil
	}
	binding, err := m.Client.RbacV1().RoleBindings(r.Namespace).Get(ctx, grant.Name, metav1.GetOptions{})
	if err != nil {
		return apierrors.IsNotFound(err), ignoreNotFound(err)
	}
	if binding.RoleRef != role || !slices.Contains(binding.Subjects, userSubject(grant.Name)) {
		return false, fmt.Errorf("%s has access already in namespace %s, by a binding of the role %s: to change it, "+
			"first run `sheepctl access revoke %[1]s -n %[2]s`", r.Name, r.Namespace, binding.RoleRef.Name)
	}
	return false, nil
}

// checkExpiry returns the cluster's time. It refuses a lifetime that ends before the grant does, because the earlier
// kubeconfigs would outlast it.
func (m *Manager) checkExpiry(ctx context.Context, r Request, grant *rbacv1.ClusterRoleBinding) (time.Time, error) {
	until, err := access.Expiry(grant)
	if err != nil {
		return time.Time{}, err
	}
	now, err := m.clusterTime(ctx, grant)
	if err == nil && now.Add(r.Lifetime).Before(until) {
		err = fmt.Errorf("%s has access already until %s, for all its roles, and --expires cannot shorten that: give a longer one, "+
			"use another name, or first run `sheepctl access revoke %[1]s`", r.Name, until.UTC().Format(time.RFC3339))
	}
	return now, err
}
