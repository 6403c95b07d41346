package ingress

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/yaml"
)

const (
	fromAll = "allowedRoutes: {namespaces: {from: All}}"
	toWeb   = "rules: [{backendRefs: [{name: web, port: 80}]}]"
)

// parents returns the reason for which each route's parent rejects it.
func (c *cluster) parents() (reasons []string) {
	for _, r := range c.result.HTTPRoutes {
		reasons = append(reasons, reason(r.Parents[0].Rejected))
	}
	return reasons
}

func TestASharedGatewayDelegatesHostNames(t *testing.T) {
	c := newCluster(t)
	c.gateway("infra/shared", "[{name: http, port: 80, protocol: HTTP, "+fromAll+"},"+
		"{name: wild, port: 443, protocol: HTTPS, hostname: '*.example.com', tls: {certificateRefs: [{name: tls-wild}]}, "+fromAll+"},"+
		"{name: store, port: 443, protocol: HTTPS, hostname: store.example.com, tls: {certificateRefs: [{name: tls-store}]}, "+fromAll+"}]")
	c.route("a/own", "infra/shared", "{hostnames: [a.example.com], "+toWeb+"}")
	c.route("b/steal", "infra/shared", "{hostnames: [a.example.com], rules: [{matches: [{path: {value: /login}}], backendRefs: [{name: web, port: 80}]}]}")
	c.route("a/store", "infra/shared", "{hostnames: [store.example.com], "+toWeb+"}")
	c.route("b/store", "infra/shared", "{hostnames: [store.example.com], rules: [{matches: [{path: {value: /login}}], backendRefs: [{name: web, port: 80}]}]}")
	outside := c.ingress("c/outside", "c.example.com/=web")
	c.gateway("d/rival", "[{name: http, port: 80, protocol: HTTP, hostname: a.example.com}]")
	c.expect("443 a.example.com/login -> a/web", "80 a.example.com/login -> a/web", "443 store.example.com/ -> a/web", "80 store.example.com/login -> b/web", "80 c.example.com/ -> 404")
	c.expectProblem(outside, ReasonHostConflict, false)
	if got := c.parents(); !slices.Equal(got, []string{"", ReasonHostConflict, "", ""}) {
		t.Errorf("the routes are rejected for %q", got)
	}
	if _, certificates := c.lookup("443 store.example.com/"); !slices.Equal(certificates, []string{"infra/tls-store"}) {
		t.Errorf("the certificates are %v", certificates)
	}
	if l := c.result.Gateways[1].Listeners[0]; reason(l.Conflict) != "HostnameConflict" || l.Usable() || c.result.Gateways[0].Listeners[0].AttachedRoutes != 3 {
		t.Errorf("%+v, %+v", l, c.result.Gateways[0].Listeners[0])
	}
}

func TestRoutesAttachOnlyWhereTheyAreAllowed(t *testing.T) {
	c := newCluster(t)
	c.gateway("a/g", "[{name: same, port: 80, protocol: HTTP, hostname: '*.a.org'},"+
		"{name: some, port: 8080, protocol: HTTP, allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {name: b}}}}}]")
	c.route("a/names", "a/g", "{hostnames: [a.org, x.y.a.org], "+toWeb+"}")
	c.route("a/other", "a/g", "{hostnames: [b.org], "+toWeb+"}")
	c.route("a/section", "a/g", "{}").Spec.ParentRefs[0].SectionName = new(gatewayv1.SectionName("none"))
	c.route("b/selected", "a/g", toWeb)
	c.route("c/stranger", "a/g", toWeb)
	c.expect("80 x.y.a.org/ -> a/web", "80 a.org/ -> 404", "80 z.a.org/ -> 404", "8080 any.net/ -> b/web")
	wantReasons := []string{"", "NoMatchingListenerHostname", "NoMatchingParent", "", "NotAllowedByListeners"}
	if got := c.parents(); !slices.Equal(got, wantReasons) || c.result.Backends.Len() != 2 {
		t.Errorf("the routes are rejected for %q, and the backends are %v", got, c.result.Backends)
	}
}

func TestOtherNamespacesNeedAReferenceGrant(t *testing.T) {
	c := newCluster(t)
	c.gateway("a/g", "[{name: http, port: 80, protocol: HTTP}, {name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tls, namespace: b}]}}]")
	c.route("a/r", "a/g", "rules: [{backendRefs: [{name: web, namespace: b, port: 80}]}]")
	grant := func(namespace, from, to string) {
		g := &gatewayv1.ReferenceGrant{ObjectMeta: c.meta(namespace + "/grant")}
		check(t, yaml.UnmarshalStrict(fmt.Appendf(nil, "{from: [{group: %s, %s}], to: [{%s}]}", gatewayv1.GroupName, from, to), &g.Spec))
		c.ReferenceGrants = append(c.ReferenceGrants, g)
	}
	grant("a", "kind: HTTPRoute, namespace: a", "kind: Service")
	grant("b", "kind: HTTPRoute, namespace: c", "kind: Service")
	grant("b", "kind: HTTPRoute, namespace: a", "kind: Service, name: other")
	grant("b", "kind: HTTPRoute, namespace: a", "kind: Secret")
	c.expect("80 a.org/ -> 500", "443 a.org/ -> 500")
	c.expectCertificate("a.org", "placeholder")
	if r := c.result; reason(r.HTTPRoutes[0].BadReference) != "RefNotPermitted" || reason(r.Gateways[0].Listeners[1].BadReference) != "RefNotPermitted" || r.Grants["b"] != nil {
		t.Errorf("%+v", r)
	}
	grant("b", "kind: HTTPRoute, namespace: a", "kind: Service, name: web")
	grant("b", "kind: Gateway, namespace: a", "kind: Secret")
	c.expect("80 a.org/ -> b/web", "443 a.org/ -> b/web")
}

func TestRulesOfAnHTTPRoute(t *testing.T) {
	c := newCluster(t)
	c.gateway("a/g", "[{name: http, port: 80, protocol: HTTP}]")
	c.route("a/r", "a/g", `rules:
- backendRefs: [{name: stable, port: 80, weight: 90}, {name: canary, port: 80, weight: 10}, {name: missing, port: 80}]
  timeouts: {request: 0s}
- {matches: [{headers: [{name: v, value: "2"}, {name: V, value: "3"}]}], backendRefs: [{name: two, port: 80}]}
- {matches: [{path: {value: /admin}}], filters: [{type: ExternalAuth}], backendRefs: [{name: web, port: 80}]}
- {matches: [{path: {value: /old}}], filters: [{type: RequestRedirect, requestRedirect: {hostname: b.org}}]}
- {matches: [{path: {value: /split}}], filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: a, value: "b\r\nc: d"}]}}], backendRefs: [{name: web, port: 80}]}
- {matches: [{path: {type: RegularExpression, value: "/n/[0-9]+"}}], backendRefs: [{name: number, port: 80}]}
- {matches: [{path: {type: RegularExpression, value: "("}}], backendRefs: [{name: web, port: 80}]}`)
	c.expect("80 a.org/admin/x -> 500", "80 a.org/old -> 302", "80 a.org/split -> 500", "80 a.org/n/12 -> a/number", "80 a.org/n/x -> a/stable")
	if r, _ := c.lookup("80 a.org/"); r.Timeout >= 0 || r.Targets[1].Weight != 10 || r.Targets[2].Backend != "" || r.Targets[2].Weight != 1 {
		t.Errorf("%+v", r)
	}
	if rules := c.result.Table.Listeners[0].Hosts[0].Rules; len(rules[len(rules)-2].Match.Headers) != 1 {
		t.Errorf("the match with a header is not just before the one without: %+v", rules)
	}
	if r := c.result.HTTPRoutes[0]; reason(r.Invalid) != "UnsupportedValue" || reason(r.BadReference) != "BackendNotFound" || r.Parents[0].Rejected != nil {
		t.Errorf("%+v", r)
	}
	c.HTTPRoutes[0].Annotations["konghq.com/plugins"] = "key-auth"
	c.expect("80 a.org/ -> 500")
	if c.parents()[0] != ReasonUnsupportedAnnotation {
		t.Errorf("the route is rejected for %q", c.parents())
	}
}

func TestListenersGetOnlyOpenPorts(t *testing.T) {
	c := newCluster(t)
	old := c.gateway("b/old", "[{name: api, port: 9876, protocol: HTTP}, {name: tcp, port: 8001, protocol: TCP}, {name: plain, port: 443, protocol: HTTP}]")
	c.gateway("a/g", "[{name: https, port: 8443, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}}]")
	c.gateway("c/mtls", "[{name: http, port: 8002, protocol: HTTP}]").Spec.TLS = &gatewayv1.GatewayTLSConfig{Frontend: &gatewayv1.FrontendTLSConfig{}}
	c.settle()
	old.Spec.Listeners = append(old.Spec.Listeners, gatewayv1.Listener{Name: "flip", Port: 8443, Protocol: gatewayv1.HTTPProtocolType})
	var reasons []string
	for _, l := range c.settle().Gateways[0].Listeners {
		reasons = append(reasons, reason(l.Rejected)+reason(l.Conflict))
	}
	if l := c.result.Table.Listeners; len(l) != 1 || l[0].Port != 8443 || !l[0].TLS || !slices.Equal(reasons, []string{"PortUnavailable", "UnsupportedProtocol", "ProtocolConflict", "ProtocolConflict"}) {
		t.Errorf("the listeners are %+v, and the reasons %q", l, reasons)
	}
}

func TestRuleWithAnInvalidCookiePathSetsNoCookie(t *testing.T) {
	for name, path := range map[string]string{
		"an attribute": "/shop; Domain=evil.org",
		"a line break": "/shop\r\nX-Admin: 1",
		"too long":     "/" + strings.Repeat("a", maxAttributeBytes),
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			c.gateway("a/g", "[{name: http, port: 80, protocol: HTTP}]")
			c.route("a/r", "a/g", fmt.Sprintf(`
rules:
- {backendRefs: [{name: web, port: 80}], sessionPersistence: {cookie: {path: /}}}
- {backendRefs: [{name: web, port: 80}], sessionPersistence: {cookie: {path: %q}}, matches: [{path: {value: /shop}}]}`, path))
			c.expect("80 a.org/ -> a/web", "80 a.org/shop -> a/web")
			if got := reason(c.result.HTTPRoutes[0].Ignored); got != "UnsupportedValue" {
				t.Errorf("the field is ignored for %q, want UnsupportedValue", got)
			}
			for path, want := range map[string]bool{"/": true, "/shop": false} {
				if rule, _ := c.lookup("80 a.org" + path); (rule.Targets[0].Session != nil) != want {
					t.Errorf("%s has the session %+v", path, rule.Targets[0].Session)
				}
			}
		})
	}
}
