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
	secrets := c.result.Table.Certificates.Len() + c.result.Grants["b"]["secrets"].Len()
	if _, certificates := c.lookup("443 shop.example.com/"); !slices.Equal(certificates, []string{"placeholder"}) || secrets > 0 {
		t.Errorf("the host has the certificates %v, and the grants are %v", certificates, c.result.Grants)
	}
	c.Ingresses = c.Ingresses[:1]
	c.expect("443 shop.example.com/ -> 404")
	c.bind("b", "shop.example.com")
	c.expect("443 shop.example.com/ -> b/web")
}

func TestWildcardsAndCatchAllsGetNoRequestsOfAnOwnedHost(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/shop", "shop.example.com/api=web")
	c.settle()
	c.ingress("b/wild", "*.example.com/=wild", "*.org/=org").Spec.TLS = []networkingv1.IngressTLS{{SecretName: "tls"}}
	c.ingress("c/weak", "c.net/=web").Spec.DefaultBackend = serviceBackend("weak")
	c.expect("80 unknown.net/ -> 404")
	c.gateway("d/all", "[{name: http, port: 80, protocol: HTTP}, {name: alt, port: 8080, protocol: HTTP}]")
	c.route("d/all", "d/all", "rules: [{backendRefs: [{name: all, port: 80}]}]")
	late, second := c.ingress("a/late", "late.example.com/=web", "a.org/=web"), c.ingress("e/second", "/=web")
	c.expect("80 shop.example.com/ -> 404", "443 shop.example.com/api -> a/web", "8080 shop.example.com/api -> 404", "80 shop.example.com/api -> a/web",
		"443 late.example.com/ -> b/wild", "80 a.org/ -> a/web", "80 unknown.net/ -> d/all")
	c.expectCertificate("shop.example.com", "placeholder") // not that of the other namespace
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

func TestAReleasedNameStaysWithItsOwner(t *testing.T) {
	for _, names := range [][2]string{{"shop.example.com", "shop.example.com"}, {"*.example.com", "*.example.com"}, {"*.example.com", "shop.example.com"}, {"", ""}} {
		t.Run(names[0]+" and "+names[1], func(t *testing.T) {
			c := newCluster(t)
			live := c.ingress("live/web", names[0]+"/=web")
			c.settle()
			waiting := c.ingress("staging/web", names[1]+"/=web")
			c.ingress("other/all", "/=web")
			c.settle()
			c.remove(live)
			c.NamespaceGone = func(name string) bool { return name == "live" }
			for range 3 {
				c.expect("80 shop.example.com/ -> 404")
				c.expectProblem(waiting, ReasonHostConflict, false)
				if got := c.result.Grants["staging"]["hosts"].Plain(); len(got) > 0 {
					t.Fatalf("the issuer may certify %v for staging", got)
				}
			}
			c.ingress("live/web", names[0]+"/=web")
			c.expect("80 shop.example.com/ -> live/web")
		})
	}
}

func TestANameIsFreeOnceItsNamespaceIsGone(t *testing.T) {
	c := newCluster(t)
	first := c.ingress("a/web", "a.org/=web", "/=web")
	c.settle()
	c.remove(first)
	c.settle()
	early := c.ingress("b/web", "a.org/=web", "/=web")
	c.expect("80 a.org/ -> 404", "80 any.org/ -> b/web")
	c.expectProblem(early, "sheepctl annotate ingressclass shepherd 'domains.shepherd.io/b=a.org'", true)
	c.remove(early)
	c.NamespaceGone = func(name string) bool { return name == "a" }
	c.settle()
	c.ingress("b/web", "a.org/=web")
	c.expect("80 a.org/ -> b/web")
}

func TestReleasedNamesFitTheirRecord(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/web", "z.org/=web")
	waiting := c.ingress("b/web", "z.org/=web")
	for round := range 4 {
		c.settle()
		c.Ingresses = []*networkingv1.Ingress{waiting}
		for n := range 1000 {
			c.ingress(fmt.Sprint("a/i", n), fmt.Sprintf("%0200d.%d.org/=web", n, round))
		}
	}
	c.expect("80 z.org/ -> 404")
	if size := len(c.result.Grants["a"].Data()[releasedHosts]); size > maxReleasedBytes {
		t.Errorf("the released names have %d bytes", size)
	}
}

func TestBindings(t *testing.T) {
	c := newCluster(t)
	squatter := c.ingress("x/web", "shop.example.com/=web", "*.dev.example.com/=web", "example.com/=web", "/=all")
	c.settle()
	c.bind("a", "*.Example.com., https://a.org")
	c.bind("b", "blog.example.com *.team.example.com")
	c.bind("c", "*.team.example.com")
	c.expect("80 shop.example.com/ -> 404", "80 y.dev.example.com/ -> 404", "80 unused.example.com/ -> 404", "80 example.com/ -> x/web", "80 any.org/ -> x/all")
	c.expectProblem(squatter, "*.example.com is bound to another namespace", true)
	if p := c.result.Settings.Problem; p == nil || !strings.Contains(p.Message, `does not bind "https://a.org"`) {
		t.Errorf("the class's problem is %v", p)
	}
	c.ingress("a/wild", "*.example.com/=wild")
	c.expect("80 shop.example.com/ -> a/wild", "80 blog.example.com/ -> 404")
	c.ingress("a/web", "shop.example.com/=web", "y.dev.example.com/=web", "blog.example.com/=web")
	c.ingress("b/web", "blog.example.com/=web", "b.team.example.com/=web")
	c.ingress("c/web", "b.team.example.com/=web", "c.team.example.com/=web")
	owners := []string{"80 shop.example.com/ -> a/web", "80 y.dev.example.com/ -> a/web", "80 blog.example.com/ -> b/web", "80 b.team.example.com/ -> b/web", "80 c.team.example.com/ -> c/web"}
	c.expect(owners...)
	clear(c.IngressClasses[0].Annotations)
	c.expect(owners...)
}

func TestAMistakenBindingCanBeUndone(t *testing.T) {
	c := newCluster(t)
	older := c.ingress("staging/web", "staging.org/=web")
	c.ingress("live/web", "a.org/=web")
	c.settle()
	older.Spec.Rules[0].Host = "a.org"
	c.bind("lvie", "a.org")
	c.expect("80 a.org/ -> 404")
	c.settle()
	c.bind("lvie", "")
	c.expect("80 a.org/ -> live/web")
}

func TestNamesOfASharedGateway(t *testing.T) {
	c := newCluster(t)
	c.bind("infra", "*.example.com")
	g := c.gateway("infra/g", "[{name: wild, port: 80, protocol: HTTP, hostname: '*.example.com', "+fromAll+"}, {name: own, port: 80, protocol: HTTP, hostname: a.example.com, "+fromAll+"}]")
	listeners := g.Spec.Listeners
	c.route("a/web", "infra/g", "{hostnames: [a.example.com], "+toWeb+"}")
	for _, n := range []int{1, 2, 2, 1, 1} { // the name moves between the namespaces, and the route keeps it
		g.Spec.Listeners = listeners[:n]
		c.expect("80 a.example.com/ -> a/web")
	}
	c.route("b/web", "infra/g", "{hostnames: [a.example.com], "+toWeb+"}")
	c.HTTPRoutes = c.HTTPRoutes[1:]
	c.expect("80 a.example.com/ -> 404")
	c.route("a/web", "infra/g", "{hostnames: [a.example.com], "+toWeb+"}")
	c.expect("80 a.example.com/ -> a/web")
	c.Gateways = nil
	c.settle()
	c.Gateways = append(c.Gateways, g)
	c.expect("80 a.example.com/ -> a/web")
	c.bind("b", "a.example.com")
	c.expect("80 a.example.com/ -> b/web")
}
