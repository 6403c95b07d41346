package bootstrap

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/auth/rbac/validation"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/rbac"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

const (
	// extensionAuth is the ConfigMap in kube-system that tells extension API servers how to
	// authenticate requests. Their charts bind the Role extensionAuthReader.
	extensionAuth       = "extension-apiserver-authentication"
	extensionAuthReader = extensionAuth + "-reader"
)

// planExtensionAuth keeps that ConfigMap and that Role. Changes of the ConfigMap are undone: a CA
// that is added there could sign for any user.
func planExtensionAuth(w *plan.World, p *plan.Plan, info serverInfo) {
	const namespace = metav1.NamespaceSystem
	if info.frontProxyCA == "" || !w.NamespaceActive(namespace) {
		return
	}
	config := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: extensionAuth}, Data: map[string]string{
		"client-ca-file":                     info.clientCA,
		"requestheader-client-ca-file":       info.frontProxyCA,
		"requestheader-allowed-names":        `["front-proxy-client"]`,
		"requestheader-username-headers":     `["X-Remote-User"]`,
		"requestheader-uid-headers":          `["X-Remote-Uid"]`,
		"requestheader-group-headers":        `["X-Remote-Group"]`,
		"requestheader-extra-headers-prefix": `["X-Remote-Extra-"]`,
	}}
	if current := plan.Lookup[*corev1.ConfigMap](w, res.ConfigMaps, namespace, config.Name); current == nil {
		w.PrepareForCreate(config)
		p.Add((&plan.Change{}).IfNamespaceActive(namespace).Create(config))
	} else if !maps.Equal(current.Data, config.Data) {
		updated := current.DeepCopy()
		updated.Data, updated.BinaryData = config.Data, nil
		p.Add((&plan.Change{}).Update(current, updated))
	}

	role := &rbacv1.Role{ObjectMeta: rbac.DefaultMeta(extensionAuthReader), Rules: []rbacv1.PolicyRule{rbac.Rule(rbac.ReadVerbs, "", "configmaps")}}
	role.Namespace, role.Rules[0].ResourceNames = namespace, []string{extensionAuth}
	if current := plan.Lookup[*rbacv1.Role](w, res.Roles, namespace, role.Name); current == nil {
		w.PrepareForCreate(role)
		p.Add((&plan.Change{}).IfNamespaceActive(namespace).Create(role))
	} else if covered, missing := validation.Covers(current.Rules, role.Rules); !covered && rbac.AutoUpdates(current) {
		updated := current.DeepCopy()
		updated.Rules = append(updated.Rules, missing...)
		p.Add((&plan.Change{}).Update(current, updated))
	}
}
