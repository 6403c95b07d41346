package grant

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire/access"
)

// Grant is one person's access.
type Grant struct {
	Name string `json:"name"`
	// User is the name in RBAC and in the audit log.
	User string `json:"user"`
	// Roles are those of all bindings that name the user, whoever has made them.
	Roles   []Role    `json:"roles"`
	Granted time.Time `json:"granted"`
	Expires time.Time `json:"expires,omitzero"`
	// Status is Active, Expired, NeedsRenewal (after a new CA), Revoked (a finalizer keeps it), or Unknown if its lifetime is unreadable.
	Status string `json:"status"`

	// PodSecurity is the level that Manager.Grant has found or set in the namespace, or "".
	PodSecurity string `json:"-"`
	// Renewed and HasFile say that Manager.Grant has renewed it, and has written a kubeconfig.
	Renewed bool `json:"-"`
	HasFile bool `json:"-"`
	// Added is the role that Manager.Grant has added to an existing grant, or zero.
	Added Role `json:"-"`

	uid string
}

// Role is a role in a namespace, or in the whole cluster.
type Role struct {
	Name      string `json:"name"`
	Namespace string `json:"namespace,omitempty"`
}

// String is for a person.
func (r Role) String() string {
	if r.Namespace == "" {
		return r.Name + " in all namespaces"
	}
	return r.Name + " in namespace " + r.Namespace
}

// RoleText lists the roles for a person.
func (g *Grant) RoleText() string {
	var texts []string
	for _, r := range g.Roles {
		texts = append(texts, r.String())
	}
	if len(texts) == 0 {
		return "<none>"
	}
	return strings.Join(texts, ", ")
}

// List returns all grants, by name.
func (m *Manager) List(ctx context.Context) ([]Grant, error) {
	global, err := m.Client.RbacV1().ClusterRoleBindings().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	local, err := m.Client.RbacV1().RoleBindings("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	roles := map[string][]Role{}
	add := func(subjects []rbacv1.Subject, role Role) {
		for _, s := range subjects {
			if s.Kind == rbacv1.UserKind && role != (Role{Name: access.BaseRole}) {
				roles[s.Name] = append(roles[s.Name], role)
			}
		}
	}
	for _, b := range global.Items {
		add(b.Subjects, Role{Name: b.RoleRef.Name})
	}
	for _, b := range local.Items {
		add(b.Subjects, Role{Name: b.RoleRef.Name, Namespace: b.Namespace})
	}
	grants := []Grant{}
	for _, b := range global.Items {
		name, ok := strings.CutPrefix(b.Name, access.UserPrefix)
		if !ok || access.CheckName(name) != nil {
			continue
		}
		g := Grant{Name: name, User: b.Name, Roles: append([]Role{}, roles[b.Name]...), Granted: b.CreationTimestamp.UTC(), Status: "Active", uid: string(b.UID)}
		expires, err := access.Expiry(&b)
		switch g.Expires = expires.UTC(); {
		case b.DeletionTimestamp != nil:
			g.Status = "Revoked"
		case err != nil: // a token that was issued before may be good
			g.Status = "Unknown"
			m.warn("%v", err)
		case !time.Now().Before(expires):
			g.Status = "Expired"
		case needsRenewal(&b):
			g.Status = "NeedsRenewal"
		}
		grants = append(grants, g)
	}
	return grants, nil
}

// describe returns a grant as List shows it.
func (m *Manager) describe(ctx context.Context, binding *rbacv1.ClusterRoleBinding) (*Grant, error) {
	grants, err := m.List(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(grants, func(g Grant) bool { return g.uid == string(binding.UID) })
	if i < 0 {
		return nil, fmt.Errorf("the access of %s was revoked meanwhile", binding.Name)
	}
	return &grants[i], nil
}
