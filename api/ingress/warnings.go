package ingress

import (
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Warnings returns what its author must know of the annotations and paths of in.Ingresses[0]. The
// others are those of SiblingNamespaces. It reads no Secret.
func Warnings(in Input) (warnings []string) {
	own := *in.Ingresses[0]
	if own.CreationTimestamp.IsZero() { // it is the youngest
		own.CreationTimestamp = metav1.Unix(1<<40, 0)
	}
	in.Ingresses = append(slices.Clone(in.Ingresses[1:]), &own)
	in.KeyPair, in.LastGood = func(Name) KeyPair { return ParseSecret(nil) }, nil
	b := newBuilder(&in)
	all := b.readIngresses()
	at := slices.IndexFunc(all, func(e *entry) bool { return e.Ingress == &own })
	if at < 0 {
		return nil
	}
	for _, p := range b.translateIngress(all[at], readSiblings(all)).Problems {
		if slices.Contains([]string{ReasonUnsupportedAnnotation, reasonIgnored, reasonInvalid, reasonLiteralPath}, p.Reason) {
			warnings = append(warnings, p.Message)
		}
	}
	return warnings
}

// SiblingNamespaces returns those on whose Ingresses the Warnings for one depend. Most depend on none.
func SiblingNamespaces(classes []*networkingv1.IngressClass, i *networkingv1.Ingress) []string {
	own := []string{i.Namespace}
	if u, err := parseAuthURL(strings.TrimSpace(i.Annotations[nginxPrefix+"auth-url"])); err == nil {
		if bound := readSettings(classes).bindings.of(ingressHost(u.host)).namespaces; len(bound) == 1 && bound[0] != i.Namespace {
			return append(own, bound...)
		}
		return own
	}
	for _, p := range pathsOf(i) {
		if strings.ContainsAny(p.Path, patternCharacters) {
			return own
		}
	}
	if i.Annotations[nginxPrefix+"canary"] != "" {
		return own
	}
	return nil
}
