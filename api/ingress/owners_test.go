package ingress

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
)

func TestAnOlderIngressCannotBeEditedToTakeAHost(t *testing.T) {
	c := newCluster(t)
	old := c.ingress("b/old", "b.org/=web")
	c.ingress("a/shop", "shop.example.com/=web")
	c.settle()
	old.Spec.Rules[0].Host = "shop.example.com"
	old.Spec.TLS = []networkingv1.IngressTLS{{SecretName: "tls"}}
	c.expect("80 shop.example.com/ -> a/web")
	c.expectProblem(old, ReasonHostConflict, false)
	if _, certificates := c.lookup("443 shop.example.com/"); certificates != nil || len(c.result.Table.Certificates)+len(c.result.Grants["b"]["secrets"]) > 0 {
		t.Errorf("the host has the certificates %v, and the grants are %v", certificates, c.result.Grants)
	}
	c.Ingresses = c.Ingresses[:1]
	c.expect("443 shop.example.com/ -> b/web")
}

func TestWildcardsAndCatchAllsGetNoRequestsOfAnOwnedHost(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/shop", "shop.example.com/api=web")
	c.settle()
	c.ingress("b/wild", "*.example.com/=wild", "*.org/=org").Spec.TLS = []networkingv1.IngressTLS{{SecretName: "tls"}}
	c.ingress("c/weak", "c.net/=web").Spec.DefaultBackend = serviceBackend("weak")
	c.expect("80 unknown.net/ -> c/weak")
	c.gateway("d/all", "[{name: http, port: 80, protocol: HTTP}, {name: alt, port: 8080, protocol: HTTP}]")
	c.route("d/all", "d/all", "rules: [{backendRefs: [{name: all, port: 80}]}]")
	late, second := c.ingress("a/late", "late.example.com/=web", "a.org/=web"), c.ingress("e/second", "/=web")
	c.expect("80 shop.example.com/ -> 404", "443 shop.example.com/api -> 404", "8080 shop.example.com/api -> 404", "80 shop.example.com/api -> a/web",
		"443 late.example.com/ -> b/wild", "80 a.org/ -> a/web", "80 unknown.net/ -> d/all")
	c.expectProblem(late, "*.example.com belongs to another namespace", true)
	c.expectProblem(second, "another namespace has the catch-all", false)
}

func TestAWildcardCertificateReservesNoNames(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/apex", "example.com/=web").Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{"example.com", "*.example.com"}, SecretName: "tls"}}
	c.settle()
	c.ingress("b/shop", "shop.example.com/=web")
	c.expect("443 example.com/ -> a/web", "80 shop.example.com/ -> b/web")
}

// Whatever others add or change later, the requests for a namespace's host reach none of their Services.
func TestNoChangeTakesOverAHost(t *testing.T) {
	hosts := []string{"", "*.com", "*.example.com", "*.shop.example.com", "shop.example.com", "x.shop.example.com", "example.com"}
	for seed := range uint64(150) {
		random, c := rand.New(rand.NewPCG(seed, 1)), newCluster(t)
		pick := func(from ...string) string { return from[random.IntN(len(from))] }
		own := pick(hosts[4:]...)
		c.clock = 1000
		c.ingress("a/own", own+"/api=web")
		c.settle()
		for n := range 6 {
			c.clock = random.Int64N(2000)
			name, host := fmt.Sprint(pick("b", "c"), "/o", n), pick(hosts...)
			if random.IntN(2) == 0 {
				i := c.ingress(name, host+pick("/", "/api/x")+"=web")
				i.Spec.DefaultBackend, i.Spec.TLS = serviceBackend("web"), []networkingv1.IngressTLS{{Hosts: []string{pick(hosts[1:]...)}, SecretName: "tls"}}
			} else {
				c.gateway(name, fmt.Sprintf("[{name: l, hostname: %q, %s, allowedRoutes: {namespaces: {from: All}}}]", host,
					pick("port: 80, protocol: HTTP", "port: 8080, protocol: HTTP", "port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}")))
				c.route(fmt.Sprint(pick("b", "c"), "/r", n), name, fmt.Sprintf("{hostnames: [%s], rules: [{backendRefs: [{name: web, port: 80}]}]}", strings.Replace(fmt.Sprintf("%q", pick(hosts...)), `""`, "", 1)))
			}
			c.expect("80 " + own + "/api/x -> a/web")
			for _, request := range []string{"80 " + own + "/", "443 " + own + "/", "8080 " + own + "/", "8080 " + own + "/api"} {
				if got := c.outcome(request); got != "404" {
					t.Fatalf("seed %d: %s leads to %s", seed, request, got)
				}
			}
			// Recording the grants changes nothing, and neither does the order of the input.
			before := c.result
			slices.Reverse(c.Ingresses)
			slices.Reverse(c.Gateways)
			slices.Reverse(c.HTTPRoutes)
			if after := c.settle(); !reflect.DeepEqual(before.Table, after.Table) || !reflect.DeepEqual(before.Grants, after.Grants) {
				t.Fatalf("seed %d: %v becomes %v", seed, before.Grants, after.Grants)
			}
		}
	}
}
