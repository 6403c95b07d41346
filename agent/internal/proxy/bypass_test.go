package proxy

import (
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
)

const allowOthers = "whitelist-source-range=192.0.2.1"

func TestTLSHostWithoutARuleKeepsTheProtectionOfSiblings(t *testing.T) {
	for _, origin := range []string{"*.test", ""} {
		s := newSite(t)
		s.ingress("public", "/", "web", "ssl-redirect=false")
		s.ingress("admin", "/admin", "web", allowOthers, "ssl-redirect=false")
		for _, i := range s.input.Ingresses {
			i.Spec.Rules[0].Host = origin
		}
		s.input.Ingresses[0].Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{"shop.test"}}}
		s.sync()
		s.expect("GET /", "200 web /")
		s.expect("GET /admin", "403")
	}
}

func TestProtectedExpressionWinsOverTheSamePath(t *testing.T) {
	for _, kind := range []networkingv1.PathType{networkingv1.PathTypePrefix, networkingv1.PathTypeExact} {
		s := newSite(t)
		s.ingress("open", "/admin", "web")
		s.ingress("protected", "/admin", "web", allowOthers, "use-regex=true")
		for _, i := range s.input.Ingresses {
			i.Spec.Rules[0].HTTP.Paths[0].PathType = &kind
		}
		s.sync()
		s.expect("GET /admin", "403")
	}
}

func TestAliasKeepsTheProtectionOfItsHost(t *testing.T) {
	s := newSite(t)
	s.ingress("a", "/", "web", "server-alias=shop.test")
	s.ingress("b", "/admin", "web", allowOthers)
	public, protected := &s.input.Ingresses[0].Spec, &s.input.Ingresses[1].Spec
	rule := func(spec *networkingv1.IngressSpec, host, path string) networkingv1.IngressRule {
		r := *spec.Rules[0].DeepCopy()
		r.Host, r.HTTP.Paths[0].Path = host, path
		return r
	}
	public.Rules = []networkingv1.IngressRule{rule(public, "one.test", "/"), rule(public, "two.test", "/")}
	protected.Rules = []networkingv1.IngressRule{rule(protected, "two.test", "/other"), rule(protected, "one.test", "/admin")}
	s.sync()
	s.expect("GET /", "200 web /")
	s.expect("GET /admin", "403")
}
