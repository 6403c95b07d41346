package ingress

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

// nginx adds annotations of ingress-nginx, such as "name=value".
func nginx(i *networkingv1.Ingress, annotations ...string) *networkingv1.Ingress {
	for _, text := range annotations {
		annotate(i, nginxPrefix+text)
	}
	return i
}

func TestAnnotationsReferencePage(t *testing.T) {
	const path, marker = "../../cmd/docs/annotations.md", "<!-- The rest is generated: UPDATE_GOLDEN=1 go test ./api/ingress -run ReferencePage -->\n"
	page, err := os.ReadFile(path)
	check(t, err)
	want, _, _ := strings.Cut(string(page), marker)
	want += marker
	for _, controller := range [][2]string{{"ingress-nginx", nginxPrefix}, {"Traefik", traefikPrefix}} {
		want += fmt.Sprintf("\n## %s\n\nThe prefix is `%s`.\n\n| annotations | support | notes |\n|---|---|---|\n", controller[0], controller[1])
		for _, f := range features {
			if f.prefix == controller[1] {
				support := map[support]string{translated: "translated", enforced: "enforced", harmless: "harmless", ignored: "unsupported", refused: "refused"}[f.support]
				want += fmt.Sprintf("| `%s` | %s | %s |\n", strings.ReplaceAll(f.names, " ", "`, `"), support, f.note)
			}
		}
	}
	if os.Getenv("UPDATE_GOLDEN") != "" {
		check(t, os.WriteFile(path, []byte(want), 0o644))
	} else if string(page) != want {
		t.Errorf("%s is out of date. %s", path, marker)
	}
}

// Earlier releases judge all annotations by protects.
func TestTheTableAgreesWithEarlierReleases(t *testing.T) {
	values := []string{"", "true", "false", "off", "0", "1", "x", "/", "basic", "any", "$1$", "0.0.0.0/0", "0.0.0.0/0,x", "10.0.0.0/8", "web", "web,websecure", "http://web/", "(", "a\nb"}
	c := newCluster(t)
	i := c.ingress("a/web", "a.org/=web")
	for _, key := range slices.Sorted(maps.Keys(featuresByKey)) {
		key := strings.Replace(key, "*", "x", 1)
		for _, value := range values {
			i.Annotations = map[string]string{key: value}
			c.settle()
			r, _ := c.lookup("80 a.org/")
			if r == nil && key == nginxPrefix+"canary" {
				continue // it has no primary
			}
			if (r.Response != nil || r.Access != nil) && !protects(key, value, false) {
				t.Errorf("%s=%q is refused or protected, but an earlier release serves it to all", key, value)
			}
			if r.Access != nil && (r.Level != 1 || r.Response == nil || r.Response.Status != 503) {
				t.Errorf("%s=%q gives %+v, which an earlier proxy would not refuse", key, value, r)
			}
		}
	}
}

func TestValuesOfAnnotations(t *testing.T) {
	for text, want := range map[string]routetable.Rule{
		"proxy-body-size=0": {BodyBytes: -1}, "proxy-body-size=2G": {BodyBytes: 2 << 30}, "proxy-body-size=8m": {BodyBytes: 8 << 20}, "proxy-body-size=100": {BodyBytes: 100},
		"proxy-body-size=999999999999g": {BodyBytes: -1}, "proxy-body-size=1Mi": {},
		"proxy-read-timeout=3600": {ResponseTimeout: time.Hour}, "proxy-read-timeout=2m": {ResponseTimeout: 2 * time.Minute}, "proxy-send-timeout=90s": {SendTimeout: 90 * time.Second},
	} {
		c := newCluster(t)
		nginx(c.ingress("a/web", "a.org/=web"), text)
		c.settle()
		if r, _ := c.lookup("80 a.org/"); r.BodyBytes != want.BodyBytes || r.ResponseTimeout != want.ResponseTimeout || r.SendTimeout != want.SendTimeout {
			t.Errorf("%s gives %+v, want %+v", text, r, want)
		}
	}
	c := newCluster(t)
	i := nginx(c.ingress("a/web", "shop.example.com/=web"), "ssl-redirect=false")
	i.Spec.TLS = []networkingv1.IngressTLS{{SecretName: "tls"}}
	c.expect("80 shop.example.com/ -> a/web", "443 shop.example.com/ -> a/web")
	nginx(i, "force-ssl-redirect=true")
	c.expect("80 shop.example.com/ -> 308")
}

func TestWarnings(t *testing.T) {
	for _, tc := range []struct{ path, annotations, outcome, warning string }{
		{"/", "proxy-body-size=8m proxy-buffering=off proxy-redirect-from=off enable-modsecurity=false", "a/web", ""},
		{"/", "custom-http-errors=404", "a/web", "custom-http-errors (clients get"},
		{"/", "hsts-max-age=31536000", "308", "hsts-max-age (set Strict-Transport-Security"},
		{"/", "proxy-bodysize=8m", "a/web", "no effect on an Ingress of this class: " + nginxPrefix + "proxy-bodysize"},
		{"/", "proxy-body-size=8MB proxy-read-timeout=soon", "a/web", `for no limit. Annotation ` + nginxPrefix + `proxy-read-timeout has the value "soon"`},
		{"/", "backend-protocol=FCGI", "a/web", "supports only http, https, grpc, grpcs"},
		{"/", "rewrite-target=/$nothing", "a/web", "no variable $nothing"},
		{"/", "canary=true", "404", "This canary gets no requests for a.org/"},
		{"/(?!api)", "use-regex=true", "404", "not RE2"},
		{"/a)|(", "use-regex=true", "404", "not RE2"},
		{"/", "whitelist-source-range=10.0.0.0/8,office", "503", `"office" is neither`},
		{"/", "whitelist-source-range=", "503", "from 1 to"},
		{"/", "whitelist-source-ranges=10.0.0.0/8", "503", "may protect the site"},
		{"/", "auth-type=digest auth-secret=users", "503", `it must be "basic"`},
		{"/", "auth-secret=users", "503", `it must be "basic"`},
		{"/", "auth-type=basic auth-secret=b/users", "503", "in the namespace of the Ingress"},
		{"/", "auth-signin=/login", "503", "it must be a URL"},
		{"/", "auth-url=http://192.0.2.1/", "503", "reaches only Services"},
		{"/", "auth-url=https://login.example.com/", "503", "reaches only Services"},
		{"/", "auth-url=http://$arg_server/", "503", "it must be a URL"},
		{"/", "auth-url=http://missing/", "503", "Service a/missing does not exist"},
		{"/", "auth-url=http://login.b.svc/", "503", "sheepctl annotate service login -n b --overwrite auth-clients.shepherd.io/a=true"},
		{"/", "auth-url=http://$host/oauth2/auth", "503", "no Ingress of this namespace has the path /oauth2/auth"},
		{"/", "limit-rps=many", "503", "it must be a number"},
		{"/", "ssl-passthrough=true limit-rps=1", "503", "would not see the requests"},
		{"/a", "ssl-passthrough=true", "503", "needs a host and the path /"},
		{"/", "configuration-snippet=internal;", "503", "the directive internal is not supported"},
		{"/", "configuration-snippet=if($a){}", "503", "no blocks"},
		{"/", "configuration-snippet=more_set_headers\tContent-Length:1;", "503", "cannot be the name"},
	} {
		c := newCluster(t)
		i := nginx(c.ingress("a/web", "a.org"+tc.path+"=web"), strings.Split(tc.annotations, " ")...)
		c.expect("80 a.org/ -> " + tc.outcome)
		got := strings.Join(new(Tracker).WarningsFor(c.Input, i), "\n")
		if !strings.Contains(got, tc.warning) || (got == "") != (tc.warning == "") {
			t.Errorf("%s: the warnings are %q, want %q", tc.annotations, got, tc.warning)
		}
		c.expectProblem(i, tc.warning, tc.outcome != "503")
		i.Spec.IngressClassName = new("nginx")
		if got := new(Tracker).WarningsFor(c.Input, i); got != nil {
			t.Errorf("another controller's Ingress gets the warnings %q", got)
		}
	}
}

func TestTheLongestExpressionWins(t *testing.T) {
	c := newCluster(t)
	nginx(c.ingress("a/app", "a.org/?(.*)=ui", "a.org/api/?(.*)=api"), "rewrite-target=/$1")
	c.ingress("a/plain", "a.org/downloads=files", "a.org/v[0-9]+/docs=docs").Spec.Rules[1].HTTP.Paths[0].PathType = nil
	c.expect("80 a.org/x -> a/ui", "80 a.org/api/x -> a/api", "80 a.org/downloads/x -> a/files", "80 a.org/v2/docs/x -> a/docs")
}

func TestAnAliasKeepsTheHostsProtection(t *testing.T) {
	c := newCluster(t)
	nginx(c.ingress("a/public", "a.org/=web"), "server-alias=alias.org")
	nginx(c.ingress("a/admin", "a.org/admin=web"), "whitelist-source-range=10.0.0.0/8")
	c.ingress("a/solver", "alias.org"+challengePath+"token==solver")
	c.expect("80 alias.org/ -> a/web", "80 alias.org"+challengePath+"token -> a/solver")
	if r, _ := c.lookup("80 alias.org/admin"); r.Access == nil {
		t.Errorf("the alias serves /admin by %+v", r)
	}
}

func TestExternalAuthReachesOnlyWhatTheNamespaceMay(t *testing.T) {
	c := newCluster(t)
	i := c.ingress("a/admin", "a.org/admin=web")
	expect := func(url, want string) {
		t.Helper()
		nginx(i, "auth-url="+url)
		c.settle()
		got := "refused"
		if r, _ := c.lookup("80 a.org/admin"); r.Access != nil {
			got = r.Access.External.Backend
		} else if len(r.Targets) > 0 {
			got = "unprotected"
		}
		if got != want {
			t.Errorf("%s leads to %s, want %s", url, got, want)
		}
	}
	for _, host := range []string{"login", "login.a", "login.a.svc", "login.a.svc.cluster.local.:80"} {
		expect("http://"+host+"/check", "a/login:80")
	}
	expect("https://login:80", "a/login:80/https")
	expect("http://login:81", "refused")
	login := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{}}, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}}}
	c.services[Name{Namespace: "b", Name: "login"}] = login
	for clients, want := range map[string]string{"": "refused", "c,aa": "refused", "c, a": "b/login:80", "*": "b/login:80"} {
		login.Annotations[annotationAuthClients] = clients
		expect("http://login.b.svc/", want)
		expect("http://login.b/", "refused")
	}

	c.ingress("a/public", "a.org/=web")
	expect("https://$host/oauth2/auth", "refused")
	expect("https://a.org/oauth2/auth", "refused")
	published := c.ingress("b/login", "login.org/=login")
	expect("https://login.org/check", "refused")
	c.bind("b", "login.org")
	expect("https://login.org/check", "b/login:80")
	nginx(published, "whitelist-source-range=10.0.0.0/8")
	expect("https://login.org/check", "refused")
}

func TestPasswords(t *testing.T) {
	const hash = "$apr1$VLiIIQqK$PW.vWroQ.N5/8XF5JI6B4/"
	for _, tc := range []struct {
		data           map[string]string
		users, problem string
	}{
		{map[string]string{"auth": "a:" + hash + "\r\n\n#b:" + hash + "\nc:" + hash + ":comment"}, "a c", "[]"},
		{map[string]string{"a": hash + "\n", "auth": hash}, "a auth", "[]"},
		{map[string]string{"auth": "a:" + hash + "\nb:plain\nc:$2y$31$" + strings.Repeat("a", 53)}, "a", "2 of the users"},
		{map[string]string{"a": hash, "token": "another secret"}, "", "All requests get 503"},
		{nil, "", "All requests get 503"},
	} {
		secret := &corev1.Secret{Data: map[string][]byte{}}
		for key, value := range tc.data {
			secret.Data[key] = []byte(value)
		}
		c := newCluster(t)
		c.KeyPair = func(Name) KeyPair { return ParseSecret(secret) }
		i := nginx(c.ingress("a/web", "a.org/=web"), "auth-type=basic", "auth-secret=a/users")
		r := c.settle()
		got := strings.Join(slices.Sorted(maps.Keys(r.Table.Passwords.Get("a/users"))), " ")
		if got != tc.users || !r.Grants["a"][wire.GrantedSecrets].Has("users") {
			t.Errorf("%v gives the users %q and the grants %v, want %q", tc.data, got, r.Grants, tc.users)
		}
		c.expectProblem(i, tc.problem, true)
	}
}

func TestAGatewayRedirectsTheHostsOfOtherNamespaces(t *testing.T) {
	for _, tc := range []struct{ listener, redirect string }{
		{"", ""}, {"", "'*.example.com'"}, {"", "shop.example.com"}, {"hostname: '*.example.com',", ""}, {"hostname: '*.example.com',", "shop.example.com"}, {"hostname: shop.example.com,", ""},
	} {
		t.Run(fmt.Sprint(tc), func(t *testing.T) {
			c := newCluster(t)
			c.gateway("infra/g", "[{name: http, port: 80, protocol: HTTP, "+tc.listener+"}, {name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}, "+tc.listener+fromAll+"}]")
			c.route("infra/redirect", "infra/g", "{hostnames: ["+tc.redirect+"], rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]}]}").
				Spec.ParentRefs[0].SectionName = new(gatewayv1.SectionName("http"))
			c.expect("80 shop.example.com/ -> 301")
			c.route("shop/web", "infra/g", "{hostnames: [shop.example.com], "+toWeb+"}")
			for range 2 {
				c.expect("80 shop.example.com/ -> 301", "443 shop.example.com/ -> shop/web")
			}
			if got := c.parents(); !slices.Equal(got, []string{"", ""}) {
				t.Errorf("the routes are rejected for %q", got)
			}
		})
	}
}
