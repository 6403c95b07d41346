package grant

import (
	"context"
	"fmt"
	"slices"

	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/shepherd-project/shepherd/api/wire/access"
)

// Revoke deletes the grant of a name, or of a user name. When it returns, every server refuses its
// kubeconfig.
func (m *Manager) Revoke(ctx context.Context, name string) error {
	grant, err := m.find(ctx, name)
	if err != nil {
		return err
	}
	return m.remove(ctx, grant)
}

// RevokeIn takes a grant's role in one namespace, and returns the grant with its other roles. With the last role it
// revokes the grant, and returns nil: otherwise a later role would bring its kubeconfigs back to life.
// The holder may have given herself further roles in that namespace, so those do not keep the grant.
func (m *Manager) RevokeIn(ctx context.Context, name, namespace string) (*Grant, error) {
	binding, err := m.find(ctx, name)
	if err != nil {
		return nil, err
	}
	grant, err := m.describe(ctx, binding)
	if err != nil {
		return nil, err
	}
	bindings := m.Client.RbacV1().RoleBindings(namespace)
	local, err := bindings.Get(ctx, binding.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, fmt.Errorf("%s was granted no role in namespace %s, so nothing was revoked; its roles are: %s", grant.Name, namespace, grant.RoleText())
	}
	if err != nil {
		return nil, err
	}
	if i := slices.Index(grant.Roles, Role{Name: local.RoleRef.Name, Namespace: namespace}); i >= 0 {
		grant.Roles = slices.Delete(grant.Roles, i, i+1)
	}
	if !slices.ContainsFunc(grant.Roles, func(r Role) bool { return r.Namespace != namespace }) {
		return nil, m.remove(ctx, binding)
	}
	if len(local.Finalizers) > 0 || local.DeletionTimestamp != nil { // a tenant's finalizer must not keep the role in force
		local.Subjects, local.Finalizers = nil, nil
		if _, err := bindings.Update(ctx, local, metav1.UpdateOptions{}); ignoreNotFound(err) != nil {
			return nil, err
		}
	}
	if err := bindings.Delete(ctx, local.Name, *metav1.NewPreconditionDeleteOptions(string(local.UID))); ignoreNotFound(err) != nil {
		return nil, err
	}
	if i := slices.IndexFunc(grant.Roles, func(r Role) bool { return r.Namespace == namespace }); i >= 0 {
		return nil, fmt.Errorf("the granted role is revoked, but another RoleBinding still gives %s the role %s in namespace %s. "+
			"Delete that binding, which `sheepctl get rolebindings -n %[3]s -o wide` shows, or run `sheepctl access revoke %[1]s`",
			grant.Name, grant.Roles[i].Name, namespace)
	}
	return grant, nil
}

// find takes the name of a grant, or of its user.
func (m *Manager) find(ctx context.Context, name string) (*rbacv1.ClusterRoleBinding, error) {
	name = access.ShortName(name)
	if err := access.CheckName(name); err != nil {
		return nil, err
	}
	grant, err := m.Client.RbacV1().ClusterRoleBindings().Get(ctx, access.UserPrefix+name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, fmt.Errorf("%s has no access to revoke: `sheepctl access list` shows who has", name)
	}
	return grant, err
}

// remove leaves the grant's RoleBinding to the garbage collector. Nobody can be its user any more.
func (m *Manager) remove(ctx context.Context, grant *rbacv1.ClusterRoleBinding) error {
	err := m.Client.RbacV1().ClusterRoleBindings().Delete(ctx, grant.Name, *metav1.NewPreconditionDeleteOptions(string(grant.UID)))
	return ignoreNotFound(err)
}

// removeRoleBindings deletes the RoleBindings of that name in all namespaces. Those of an earlier grant may still wait
// for the garbage collector, and must not add to a new one.
func (m *Manager) removeRoleBindings(ctx context.Context, name string) error {
	list, err := m.Client.RbacV1().RoleBindings("").List(ctx, metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("metadata.name", name).String()})
	if err != nil {
		return err
	}
	for _, b := range list.Items {
		if err := m.Client.RbacV1().RoleBindings(b.Namespace).Delete(ctx, name, metav1.DeleteOptions{}); ignoreNotFound(err) != nil {
			return err
		}
	}
	return nil
}

func ignoreNotFound(err error) error {
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}
