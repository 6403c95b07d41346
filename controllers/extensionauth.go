package controllers

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/auth/rbac/validation"
)

const (
	resRoles = "roles.rbac.authorization.k8s.io"
	// extensionAuth is the ConfigMap in kube-system that tells extension API servers how to
	// authenticate requests. Their charts bind the Role extensionAuthReader.
	extensionAuth       = "extension-apiserver-authentication"
	extensionAuthReader = extensionAuth + "-reader"
)

// planExtensionAuth keeps that ConfigMap and that Role. Changes of the ConfigMap are undone: a CA
// that is added there could sign for any user.
func (w *world) planExtensionAuth(p *plan, info serverInfo) {
	const namespace = metav1.NamespaceSystem
	if info.frontProxyCA == "" || !w.live(namespace) {
		return
	}
	config := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: extensionAuth}, Data: map[string]string{
		"client-ca-file":                     info.rootCA,
		"requestheader-client-ca-file":       info.frontProxyCA,
		"requestheader-allowed-names":        `["front-proxy-client"]`,
		"requestheader-username-headers":     `["X-Remote-User"]`,
		"requestheader-uid-headers":          `["X-Remote-Uid"]`,
		"requestheader-group-headers":        `["X-Remote-Group"]`,
		"requestheader-extra-headers-prefix": `["X-Remote-Extra-"]`,
	}}
	if current := lookup[*corev1.ConfigMap](w, resConfigMaps, namespace, config.Name); current == nil {
		w.born(config)
		p.add((&change{}).namespace(namespace).create(config))
	} else if !maps.Equal(current.Data, config.Data) {
		updated := current.DeepCopy()
		updated.Data, updated.BinaryData = config.Data, nil
		p.add((&change{}).update(current, updated))
	}

	role := &rbacv1.Role{ObjectMeta: defaultMeta(extensionAuthReader), Rules: []rbacv1.PolicyRule{may(reads, "", "configmaps")}}
	role.Namespace, role.Rules[0].ResourceNames = namespace, []string{extensionAuth}
	if current := lookup[*rbacv1.Role](w, resRoles, namespace, role.Name); current == nil {
		w.born(role)
		p.add((&change{}).namespace(namespace).create(role))
	} else if covered, missing := validation.Covers(current.Rules, role.Rules); !covered && mayUpdate(current) {
		updated := current.DeepCopy()
		updated.Rules = append(updated.Rules, missing...)
		p.add((&change{}).update(current, updated))
	}
}
