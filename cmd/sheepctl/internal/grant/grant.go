// Package grant gives people access to a cluster, lists them and revokes their access. Package
// api/wire/access defines what a grant is.
package grant

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/shepherd-project/shepherd/api/wire/access"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

// Manager manages the grants of one cluster.
type Manager struct {
	Client  kubernetes.Interface
	Cluster survey.Cluster
	// Warnings gets one line for each.
	Warnings io.Writer
}

// Request describes a new grant.
type Request struct {
	Name      string
	Role      string
	Namespace string // "" for the whole cluster
	Lifetime  time.Duration
	File      string // the kubeconfig; it must not exist
	// HasLifetime and HasFile say that the user has chosen those. A role that is added to a grant takes no default for them.
	HasLifetime, HasFile bool
}

// Grant creates a grant, renews an equal one, or adds a role in another namespace. It writes the kubeconfig once a server
// has accepted the token. After an error there is no such file, and the user's access is as before.
func (m *Manager) Grant(ctx context.Context, r Request) (_ *Grant, err error) {
	if err := access.CheckName(r.Name); err != nil {
		return nil, err
	}
	if err := access.CheckLifetime(r.Lifetime); err != nil {
		return nil, fmt.Errorf("--expires: %w", err)
	}
	if err := m.checkPermission(ctx, access.UserPrefix+r.Name); err != nil {
		return nil, err
	}
	role, err := m.findRole(ctx, r)
	if err != nil {
		return nil, err
	}
	servers, err := m.Cluster.Ask(ctx)
	if err != nil {
		return nil, err
	}
	if err := support.CheckMembers(servers.Members); err != nil { // it might not enforce the grant's limits
		return nil, err
	}
	p, err := m.plan(ctx, r, role)
	if err != nil {
		return nil, err
	}
	var undos []undo
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), serverTimeout) // also after an interrupt
		defer cancel()
		for _, undo := range slices.Backward(undos) {
			if err != nil {
				err = errors.Join(err, undo(ctx))
			}
		}
	}()
	binding, undo, err := m.store(ctx, r, role, p)
	if err != nil {
		return nil, err
	}
	undos = append(undos, undo)
	if p.old == nil {
		if err := m.removeRoleBindings(ctx, binding.Name); err != nil {
			return nil, err
		}
	}
	if p.writesFile {
		kubeconfig, err := m.kubeconfig(ctx, r, binding, servers.Servers)
		if err == nil {
			err = writeNew(r.File, kubeconfig)
		}
		if err != nil {
			return nil, err
		}
		undos = append(undos, func(context.Context) error { return os.Remove(r.File) })
	}
	if p.addsRole || (p.old == nil && r.Namespace != "") {
		if undo, err = m.bindInNamespace(ctx, binding, r.Namespace, role); err != nil {
			return nil, err
		}
		undos = append(undos, undo)
	}
	grant, err := m.describe(ctx, binding)
	if err != nil {
		return nil, err
	}
	grant.Renewed, grant.HasFile = p.renews, p.writesFile
	if p.addsRole {
		grant.Added = Role{Name: r.Role, Namespace: r.Namespace}
	}
	if p.old == nil && len(grant.Roles) > 1 {
		m.warn("other bindings also name the user %s, and give it more than the role %s", grant.User, r.Role)
	}
	err = m.confine(ctx, grant, r.Namespace) // last, so that a bad request labels no namespace
	if apierrors.IsForbidden(err) {
		m.warn("if the role can create pods, %s %s: Pod Security could not be checked and enforced: %v. Remedy: have an administrator run `sheepctl doctor`", r.Name, becomeRoot, err)
	} else if err != nil {
		return nil, fmt.Errorf("enforce Pod Security: %w", err)
	}
	return grant, nil
}

func (m *Manager) warn(format string, args ...any) {
	fmt.Fprintf(m.Warnings, "Warning: "+format+"\n", args...)
}

// checkPermission only explains early what the servers enforce.
func (m *Manager) checkPermission(ctx context.Context, user string) error {
	review, err := m.Client.AuthorizationV1().SelfSubjectAccessReviews().Create(ctx, &authorizationv1.SelfSubjectAccessReview{
		Spec: authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &authorizationv1.ResourceAttributes{Verb: "impersonate", Resource: "users", Name: user}},
	}, metav1.CreateOptions{})
	if err == nil && !review.Status.Allowed {
		return errors.New("you may not grant access: ask an administrator, or somebody with the role cluster-admin in the whole cluster")
	}
	return err
}

// findRole takes a Role of the namespace only if no ClusterRole has the name. Otherwise a tenant
// could choose what "view" means.
func (m *Manager) findRole(ctx context.Context, r Request) (rbacv1.RoleRef, error) {
	ref := rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: r.Role}
	if r.Role == "" {
		return ref, errors.New("--role is empty: use view, edit, admin or cluster-admin")
	}
	if r.Namespace != "" {
		if _, err := m.Client.CoreV1().Namespaces().Get(ctx, r.Namespace, metav1.GetOptions{}); apierrors.IsNotFound(err) {
			return ref, fmt.Errorf("the namespace %q does not exist: create it first with `sheepctl create namespace`", r.Namespace)
		} else if err != nil {
			return ref, err
		}
	}
	_, err := m.Client.RbacV1().ClusterRoles().Get(ctx, r.Role, metav1.GetOptions{})
	if apierrors.IsNotFound(err) && r.Namespace != "" {
		ref.Kind = "Role"
		_, err = m.Client.RbacV1().Roles(r.Namespace).Get(ctx, r.Role, metav1.GetOptions{})
	}
	if apierrors.IsNotFound(err) {
		return ref, fmt.Errorf("the role %q does not exist: use view, edit, admin, cluster-admin, or another of `sheepctl get clusterroles,roles`", r.Role)
	}
	return ref, err
}

// undo takes one step of a failed command back.
type undo func(context.Context) error

// store creates the grant, in place of an expired one, or renews it.
func (m *Manager) store(ctx context.Context, r Request, role rbacv1.RoleRef, p plan) (*rbacv1.ClusterRoleBinding, undo, error) {
	switch {
	case p.renews:
		return m.renew(ctx, r, p.old, p.now)
	case p.old != nil:
		return p.old, func(context.Context) error { return nil }, nil
	case p.expired != nil:
		if err := m.remove(ctx, p.expired); err != nil {
			return nil, nil, err
		}
	}
	binding, err := m.create(ctx, r, role)
	return binding, func(ctx context.Context) error { return m.undo(ctx, r.Name, binding) }, err
}

func (m *Manager) create(ctx context.Context, r Request, role rbacv1.RoleRef) (*rbacv1.ClusterRoleBinding, error) {
	user, bindings := access.UserPrefix+r.Name, m.Client.RbacV1().ClusterRoleBindings()
	if r.Namespace != "" {
		role.Kind, role.Name = "ClusterRole", access.BaseRole
	}
	return bindings.Create(ctx, &rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: user, Annotations: map[string]string{access.AnnotationLifetime: r.Lifetime.String()}},
		Subjects:   []rbacv1.Subject{userSubject(user)},
		RoleRef:    role,
	}, metav1.CreateOptions{})
}

// bindInNamespace gives the grant a RoleBinding.
func (m *Manager) bindInNamespace(ctx context.Context, grant *rbacv1.ClusterRoleBinding, namespace string, role rbacv1.RoleRef) (undo, error) {
	owner := metav1.OwnerReference{APIVersion: rbacv1.SchemeGroupVersion.String(), Kind: "ClusterRoleBinding", Name: grant.Name, UID: grant.UID}
	bindings := m.Client.RbacV1().RoleBindings(namespace)
	binding, err := bindings.Create(ctx, &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: grant.Name, OwnerReferences: []metav1.OwnerReference{owner}},
		Subjects:   []rbacv1.Subject{userSubject(grant.Name)}, RoleRef: role,
	}, metav1.CreateOptions{})
	return func(ctx context.Context) error {
		if err := bindings.Delete(ctx, grant.Name, *metav1.NewPreconditionDeleteOptions(string(binding.UID))); ignoreNotFound(err) != nil {
			return fmt.Errorf("the role remains; run `sheepctl access revoke %s -n %s`: %w", access.ShortName(grant.Name), namespace, err)
		}
		return nil
	}, err
}

func userSubject(user string) rbacv1.Subject {
	return rbacv1.Subject{APIGroup: rbacv1.GroupName, Kind: rbacv1.UserKind, Name: user}
}

// undo removes a new grant.
func (m *Manager) undo(ctx context.Context, name string, grant *rbacv1.ClusterRoleBinding) error {
	if err := m.remove(ctx, grant); err != nil {
		return fmt.Errorf("the unused grant remains; run `sheepctl access revoke %s`: %w", name, err)
	}
	return nil
}

// writeNew writes a file that only its owner can read. It replaces nothing, and follows no link.
func writeNew(path string, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		return fmt.Errorf("cannot create %s: %w; name another file with --file", path, failed.Err)
	}
	_, err = f.Write(data)
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}
