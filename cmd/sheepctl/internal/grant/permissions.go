package grant

import (
	"context"
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/auth/rbac/validation"
)

// binding is a RoleBinding or ClusterRoleBinding, with the rules of its role.
type binding struct {
	name     string
	role     Role
	subjects []rbacv1.Subject
	rules    rules
}

type bindings []binding

func (m *Manager) bindings(ctx context.Context) (bindings, error) {
	client, all := m.Client.RbacV1(), metav1.ListOptions{}
	clusterRoles, err := client.ClusterRoles().List(ctx, all)
	if err != nil {
		return nil, err
	}
	roles, err := client.Roles("").List(ctx, all)
	if err != nil {
		return nil, err
	}
	global, err := client.ClusterRoleBindings().List(ctx, all)
	if err != nil {
		return nil, err
	}
	local, err := client.RoleBindings("").List(ctx, all)
	if err != nil {
		return nil, err
	}
	defined := map[Role]rules{}
	for _, r := range clusterRoles.Items {
		defined[Role{Name: r.Name}] = r.Rules
	}
	for _, r := range roles.Items {
		defined[Role{Name: r.Name, Namespace: r.Namespace}] = r.Rules
	}
	var list bindings
	for _, b := range global.Items {
		role := Role{Name: b.RoleRef.Name}
		list = append(list, binding{b.Name, role, b.Subjects, defined[role]})
	}
	for _, b := range local.Items {
		definition := Role{Name: b.RoleRef.Name}
		if b.RoleRef.Kind == "Role" {
			definition.Namespace = b.Namespace
		}
		list = append(list, binding{b.Name, Role{Name: b.RoleRef.Name, Namespace: b.Namespace}, b.Subjects, defined[definition]})
	}
	return list, nil
}

// of returns the bindings that apply to a grant's user.
func (all bindings) of(user string) bindings {
	return slices.DeleteFunc(slices.Clone(all), func(b binding) bool {
		return !slices.ContainsFunc(b.subjects, func(s rbacv1.Subject) bool {
			return s.Kind == rbacv1.UserKind && s.Name == user || s.Kind == rbacv1.GroupKind && s.Name == "system:authenticated"
		})
	})
}

// in returns the rules that hold in a namespace, or in all of them for "".
func (all bindings) in(namespace string) (list rules) {
	for _, b := range all {
		if b.role.Namespace == "" || b.role.Namespace == namespace {
			list = append(list, b.rules...)
		}
	}
	return list
}

// namespaces returns those of the RoleBindings, sorted.
func (all bindings) namespaces() (names []string) {
	for _, b := range all {
		if b.role.Namespace != "" {
			names = append(names, b.role.Namespace)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// account describes a service account of the namespace that the binding applies to, or returns "".
// The account need not exist, because whoever edits the namespace can create it.
func (b binding) account(namespace string) string {
	for _, s := range b.subjects {
		name, isAccount := strings.CutPrefix(s.Name, "system:serviceaccount:"+namespace+":")
		switch {
		case s.Kind == rbacv1.UserKind && isAccount,
			s.Kind == rbacv1.ServiceAccountKind && (s.Namespace == namespace || s.Namespace == "" && b.role.Namespace == namespace):
			return "the service account " + namespace + "/" + name
		case s.Kind == rbacv1.GroupKind && (s.Name == "system:serviceaccounts" || s.Name == "system:serviceaccounts:"+namespace):
			return "any service account of " + namespace
		}
	}
	return ""
}

type rules []rbacv1.PolicyRule

// allowAny reports whether one of the verbs is allowed on one of the resources, if only for an
// object of a certain name. Both lists are separated by spaces.
func (list rules) allowAny(verbs, group, resources string) bool {
	hasAny := func(have []string, wanted ...string) bool {
		return slices.ContainsFunc(wanted, func(w string) bool {
			_, subresource, _ := strings.Cut(w, "/")
			return slices.Contains(have, w) || slices.Contains(have, "*") || slices.Contains(have, "*/"+subresource)
		})
	}
	return slices.ContainsFunc(list, func(r rbacv1.PolicyRule) bool {
		return hasAny(r.Verbs, strings.Fields(verbs)...) && hasAny(r.APIGroups, group) && hasAny(r.Resources, strings.Fields(resources)...)
	})
}

// createPods includes those that a controller would create.
func (list rules) createPods() bool {
	const write = "create update patch"
	return list.allowAny(write, "", "pods pods/ephemeralcontainers replicationcontrollers") ||
		list.allowAny(write, "apps", "deployments replicasets statefulsets daemonsets") ||
		list.allowAny(write, "batch", "jobs cronjobs")
}

func (list rules) runCommands() bool {
	return list.createPods() || list.allowAny("create get", "", "pods/exec pods/attach")
}

func (list rules) useAccounts() bool {
	return list.runCommands() || list.allowAny("get list watch", "", "secrets") ||
		list.allowAny("create", "", "serviceaccounts/token") || list.allowAny("impersonate", "", "serviceaccounts")
}

// maxCombinations limits the work for one role, which a tenant may have written.
const maxCombinations = 20000

// cover reports whether list allows all that other does. A role beyond the limit is not covered.
func (list rules) cover(other rules) bool {
	combinations := 0.0 // which cannot overflow
	for _, r := range other {
		combinations += float64(len(r.Verbs)) * float64(len(r.APIGroups)*len(r.Resources)+len(r.NonResourceURLs)) * float64(max(len(r.ResourceNames), 1))
	}
	if combinations > maxCombinations {
		return false
	}
	covered, _ := validation.Covers(list, other)
	return covered
}
