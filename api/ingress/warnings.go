package ingress

import (
	"fmt"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/wire"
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

// GatewayWarnings returns why the proxy would refuse in.Gateways or their listeners. It reads no Secret.
func GatewayWarnings(in Input) (warnings []string) {
	in.KeyPair, in.LastGood = func(Name) KeyPair { return ParseSecret(nil) }, nil
	b := newBuilder(&in)
	b.addGateways()
	for _, g := range b.out.Gateways {
		if g.Rejected != nil {
			warnings = append(warnings, "The Gateway is not served: "+g.Rejected.Message)
		}
		for _, l := range g.Listeners {
			if l.Rejected != nil {
				warnings = append(warnings, fmt.Sprintf("Listener %s is not served: %s", l.Spec.Name, l.Rejected.Message))
			}
		}
	}
	return warnings
}

// RouteWarnings returns why the proxy would refuse rules of in.HTTPRoutes. gateway returns nil for one that
// does not exist. It may follow in the same manifest, and counts as the proxy's unless another class exists.
func RouteWarnings(in Input, gateway func(Name) *gatewayv1.Gateway) (warnings []string) {
	own := map[gatewayv1.ObjectName]bool{}
	for _, class := range in.GatewayClasses {
		if class.Spec.ControllerName == wire.IngressController {
			own[gatewayv1.ObjectName(class.Name)] = true
		}
	}
	b := newBuilder(&in)
	for _, route := range in.HTTPRoutes {
		if !slices.ContainsFunc(route.Spec.ParentRefs, func(ref gatewayv1.ParentReference) bool {
			if !namesGateway(ref) {
				return false
			}
			if g := gateway(referenced(route.Namespace, ref.Namespace, ref.Name)); g != nil {
				return own[g.Spec.GatewayClassName]
			}
			return len(own) > 0 && len(own) == len(in.GatewayClasses)
		}) {
			continue
		}
		r := &RouteReport{Object: route}
		_, rejected := b.translateRules(r, false)
		for _, p := range slices.Compact([]*Problem{rejected, r.Invalid}) {
			if p != nil {
				warnings = append(warnings, p.Message)
			}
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
