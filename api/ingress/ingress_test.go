package ingress

import (
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

func TestOtherClassesTakeNoPort(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/none", "a.example.com/=web").Spec.IngressClassName = nil
	c.ingress("a/nginx", "b.example.com/=web").Spec.IngressClassName = new("nginx")
	c.gateway("a/other", "[{name: http, port: 80, protocol: HTTP}]").Spec.GatewayClassName = "istio"
	c.route("a/web", "a/other", "{}")
	if r := c.settle(); r.InUse() || len(r.Table.Listeners)+len(r.Grants)+r.Services.Len()+len(r.HTTPRoutes) > 0 {
		t.Fatalf("%+v", r)
	}
	c.Ingresses[0].Annotations[annotationClass] = wire.IngressClass
	c.expect("80 a.example.com/ -> a/web", "80 b.example.com/ -> 404")
	if l := c.result.Table.Listeners; len(l) != 2 || l[0].Optional || !l[1].Optional {
		t.Errorf("an Ingress without TLS opens %+v", c.result.Table.Listeners)
	}
}

func TestPathsHostsAndDefaultBackends(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/one", "shop.example.com/=root", "shop.example.com/api/=api", "*.example.com/=wild")
	c.ingress("a/two", "shop.example.com/api==exact", "shop.example.com/api/v2=v2", "shop.example.com/api=younger", "other.org/x=x").Spec.DefaultBackend = serviceBackend("default")
	broken := c.ingress("a/three", "shop.example.com/gone=missing")
	c.expect("80 shop.example.com/apiary -> a/root", "80 shop.example.com/api -> a/exact", "80 shop.example.com/api/x -> a/api", "80 shop.example.com/api/v2/x -> a/v2",
		"80 x.example.com/ -> a/wild", "80 x.y.example.com/ -> 404", "80 other.org/y -> a/default", "80 unknown.org/ -> 404", "80 shop.example.com/gone -> 503")
	c.expectProblem(broken, "Service a/missing does not exist", true)
}

func TestTLS(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/shop", "shop.example.com/=web", "plain.org/=web").Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{"*.example.com"}, SecretName: "tls"}}
	c.ingress("a/solver", "shop.example.com/.well-known/acme-challenge/t==solver", "shop.example.com/more=more")
	c.ingress("a/both", "shop.example.com/both=both").Annotations[wire.AnnotationHTTPSRedirect] = "false"
	pending := c.ingress("a/new", "new.example.com/=web")
	pending.Spec.TLS = []networkingv1.IngressTLS{{SecretName: "absent"}}
	wrong := c.ingress("b/wrong", "/=web")
	wrong.Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{"b.org"}, SecretName: "tls-b"}}
	c.expect("80 shop.example.com/ -> 308", "443 shop.example.com/ -> a/web", "80 shop.example.com/more -> 308", "443 shop.example.com/more -> a/more",
		"80 shop.example.com/.well-known/acme-challenge/t -> a/solver", "80 shop.example.com/both -> a/both", "80 plain.org/ -> a/web",
		"80 new.example.com/ -> 308", "443 b.org/ -> b/web")
	c.expectProblem(pending, "Secret absent: it does not exist", true)
	c.expectProblem(wrong, "not valid for b.org", true)
	if got := c.result.Grants["a"].Data(); got[wire.GrantedSecrets] != "absent\ntls" || strings.Contains(got[wire.GrantedHosts], "*") {
		t.Errorf("the grants are %q", got)
	}
	if got := slices.Sorted(c.result.Table.Certificates.Keys()); !slices.Equal(got, []string{"a/tls", "b/tls-b"}) {
		t.Errorf("the table has the certificates %v", got)
	}
	pending.Annotations[wire.AnnotationHTTPSRedirect] = "false"
	c.expect("80 new.example.com/ -> a/web")
	pending.Annotations["kubernetes.io/ingress.allow-http"] = "false"
	c.expect("80 new.example.com/ -> 308")
}

func TestInvalidSecrets(t *testing.T) {
	mixed := tlsSecret(t)
	mixed.Data[corev1.TLSPrivateKeyKey] = tlsSecret(t).Data[corev1.TLSPrivateKeyKey]
	large := tlsSecret(t)
	large.Data[corev1.TLSCertKey] = append(large.Data[corev1.TLSCertKey], make([]byte, maxKeyPairBytes)...)
	for i, s := range []*corev1.Secret{nil, {}, mixed, large, {Data: map[string][]byte{corev1.TLSCertKey: {1}, corev1.TLSPrivateKeyKey: {2}}}} {
		if pair := ParseSecret(s); pair.Err == nil || pair.Key != nil {
			t.Errorf("Secret %d is accepted", i)
		}
	}
}

func TestProtectiveAnnotations(t *testing.T) {
	const nginx, traefik = "nginx.ingress.kubernetes.io/", "traefik.ingress.kubernetes.io/"
	for _, text := range []string{
		nginx + "auth-url=x", nginx + "auth-type=basic", nginx + "whitelist-source-range=10.0.0.0/33", nginx + "denylist-source-range=all",
		nginx + "configuration-snippet=x", nginx + "enable-modsecurity=true", nginx + "limit-rps=x", nginx + "ssl-passthrough=true",
		traefik + "router.middlewares=x", traefik + "router.entrypoints=vpn", traefik + "router.tls.options=x", "ingress.kubernetes.io/auth-secret=x",
		"haproxy.org/allow-list=10.0.0.1", "haproxy-ingress.github.io/oauth=x", "konghq.com/plugins=x", "nginx.org/basic-auth-secret=x", "nginx.com/jwt-key=x",
		"alb.ingress.kubernetes.io/inbound-cidrs=x", "alb.ingress.kubernetes.io/scheme=internal", "k8s.apisix.apache.org/allowlist-source-range=x",
		"zalando.org/skipper-filter=x", "ingress.pomerium.io/anything=x", "projectcontour.io/auth-tls=x", "new.example/forward-auth=x", "shepherd.io/Auth=x",
	} {
		key, value, _ := strings.Cut(text, "=")
		c := newCluster(t)
		c.ingress("a/public", "shop.example.com/=web")
		admin := c.ingress("a/admin", "shop.example.com/admin=web")
		admin.Annotations[key] = value
		c.ingress("b/waiting", "shop.example.com/admin/x=web")
		c.expect("80 shop.example.com/admin/x -> 503")
		c.expectProblem(admin, key, false)
	}
	for _, text := range []string{
		nginx + "whitelist-source-range=0.0.0.0/0,::/0", nginx + "enable-global-auth=false", nginx + "cors-allow-origin=x", nginx + "mirror-target=/",
		traefik + "router.entrypoints=web,websecure", "example.com/author=x", "cert-manager.io/cluster-issuer=x", "meta.helm.sh/release-name=auth", wire.AnnotationIssuer + "=acme",
	} {
		key, value, _ := strings.Cut(text, "=")
		c := newCluster(t)
		i := c.ingress("a/web", "shop.example.com/=web")
		i.Annotations[key] = value
		if strings.HasSuffix(key, "issuer") {
			c.expect("80 shop.example.com/ -> 308", "443 shop.example.com/ -> a/web")
		} else {
			c.expect("80 shop.example.com/ -> a/web")
		}
		if strings.Contains(key, "mirror") {
			c.expectProblem(i, "no effect on an Ingress of this class: "+key, true)
		}
	}
}

func TestRefusalCoversWhatWasProtected(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/public", "one.org/=web", "two.org/long/path=web", "three.org/=web")
	c.ingress("a/pattern", "one.org/admin(/|$)(.*)=web").Annotations["nginx.ingress.kubernetes.io/auth-url"] = "x"
	c.ingress("a/host", "two.org/x=web").Annotations["nginx.ingress.kubernetes.io/auth-tls-secret"] = "x"
	c.services[Name{Namespace: "a", Name: "guarded"}] = &corev1.Service{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{"konghq.com/plugins": "x"}}}
	guarded := c.ingress("a/service", "three.org/=guarded")
	c.expect("80 one.org/ -> a/web", "80 one.org/Admin/users -> 503", "80 two.org/long/path -> 503", "80 three.org/ -> 503")
	c.expectProblem(guarded, "Service guarded has the annotation konghq.com/plugins", false)
}

func TestSettingsAndOptions(t *testing.T) {
	c := newCluster(t)
	class := c.IngressClasses[0].Annotations
	class[wire.AnnotationTrustedProxies], class[wire.AnnotationMaxHeaderSize], class[wire.AnnotationAccessLog] = "10.1.2.3/8, 192.0.2.1", "8Ki", "false"
	class[wire.AnnotationProxyProtocolFrom] = "10.0.0.0/8,everybody"
	i := c.ingress("a/web", "a.org/=web")
	i.Annotations[wire.AnnotationMaxBodySize], i.Annotations[wire.AnnotationResponseTimeout] = "10m", "90s"
	table := c.settle().Table
	if fmt.Sprint(table.TrustedProxies) != "[10.0.0.0/8 192.0.2.1/32]" || table.ProxyProtocolFrom != nil || table.Limits.HeaderBytes != 8192 || !table.NoAccessLog ||
		!strings.Contains(c.result.Settings.Problem.Message, `"everybody" is neither`) {
		t.Errorf("%+v, %+v", table, c.result.Settings.Problem)
	}
	if r, _ := c.lookup("80 a.org/"); r.BodyBytes != 0 || r.ResponseTimeout != 90*time.Second {
		t.Errorf("%+v", r)
	}
	c.expectProblem(i, "a size such as 100Mi", true)
}

func FuzzSettings(f *testing.F) {
	for _, seed := range []string{"", "1Mi", "1e999999", "10.0.0.0/8", "80-70", "0", "-1s", "99999999999Pi", "port 80: served; port 443: in use"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for key, parse := range settings {
			var s Settings
			if err := parse(&s, text); err != nil && !reflect.DeepEqual(s, Settings{}) || s.limits.BodyBytes < -1 || s.limits.StallTimeout < 0 {
				t.Errorf("%s=%q gives %+v, %v", key, text, s, err)
			}
		}
		node := &corev1.Node{Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: wire.NodeIngressReady, Message: text}}}}
		e := EvidenceOf(node)
		if node.Status.Conditions[0] = e.Condition(); !maps.Equal(e, EvidenceOf(node)) {
			t.Errorf("%v becomes %v", e, EvidenceOf(node))
		}
	})
}

func TestBackends(t *testing.T) {
	c := newCluster(t)
	web := Name{Namespace: "a", Name: "web"}
	c.services[web] = &corev1.Service{Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{
		{Name: "quic", Port: 80, Protocol: corev1.ProtocolUDP}, {Name: "grpc", Port: 80, AppProtocol: new("kubernetes.io/h2c")}}}}
	c.services[Name{Namespace: "a", Name: "alias"}] = &corev1.Service{Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, Ports: []corev1.ServicePort{{Port: 80}}}}
	i := c.ingress("a/web", "a.org/=web", "a.org/alias=alias")
	c.expect("80 a.org/alias -> 503")
	c.expectProblem(i, "ExternalName", true)

	slice := func(manager string, ready bool, addresses ...string) *discoveryv1.EndpointSlice {
		s := &discoveryv1.EndpointSlice{Ports: []discoveryv1.EndpointPort{{Name: new("grpc"), Port: new(int32(8080))}}, ObjectMeta: metav1.ObjectMeta{
			Namespace: "a", Labels: map[string]string{discoveryv1.LabelServiceName: "web", discoveryv1.LabelManagedBy: manager}}}
		for _, a := range addresses {
			s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{Addresses: []string{a}, Conditions: discoveryv1.EndpointConditions{Ready: &ready, Terminating: new(!ready)}})
		}
		return s
	}
	forged := slice(wire.EndpointsManager, true, "10.42.9.9")
	forged.Annotations = map[string]string{wire.AnnotationHandWritten: "true"}
	terminating := slice(wire.EndpointsManager, true, "10.42.9.8")
	terminating.DeletionTimestamp = &metav1.Time{}
	all := []*Slice{ReduceSlice(terminating), ReduceSlice(slice(wire.EndpointsManager, false, "10.42.0.1", "10.42.0.2")), ReduceSlice(slice(wire.EndpointsManager, true, "10.42.0.1", "127.0.0.1", "169.254.1.1")),
		ReduceSlice(slice("me", true, "10.42.0.3", "10.42.0.4")), ReduceSlice(forged)}
	c.result.Recorded["a"] = Grants{wire.GrantedAddresses: cowmap.Of(map[string]bool{"10.42.0.3": true})}
	want := routetable.Backend{Protocol: routetable.H2C, Endpoints: []routetable.Endpoint{
		{Address: netip.MustParseAddrPort("10.42.0.1:8080"), Ready: true, Serving: true},
		{Address: netip.MustParseAddrPort("10.42.0.2:8080"), Serving: true, Terminating: true},
		{Address: netip.MustParseAddrPort("10.42.0.3:8080"), Ready: true, Serving: true},
	}}
	table := c.result.Endpoints(func(Name) []*Slice { return all })
	if got := table.Backends.Plain(); len(got) != 1 || !reflect.DeepEqual(got["a/web:80"], want) {
		t.Errorf("the backends are %+v", got)
	}
}

func TestChallenges(t *testing.T) {
	c := newCluster(t)
	c.Records = []*corev1.ConfigMap{{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{wire.LabelIngress: wire.IngressChallenges}}, Data: map[string]string{"t": "a.org t.key"}}}
	if got := Build(&c.Input).Table.Challenges; !slices.Equal(got, []routetable.Challenge{{Host: "a.org", Token: "t", Response: "t.key"}}) {
		t.Errorf("%+v", got)
	}
}

func TestOneNamespaceCannotFillTheTable(t *testing.T) {
	c := newCluster(t)
	var rules []string
	for n := range namespaceLimit.nameBytes / 200 {
		rules = append(rules, fmt.Sprintf("%0200d.org/=web", n))
	}
	large := c.ingress("a/large", rules...)
	c.ingress("a/small", "a.org/=web")
	c.expect("80 a.org/ -> a/web")
	c.expectProblem(large, "TooManyRoutes", false)
}

func TestSmallObjectsCannotMakeALargeTable(t *testing.T) {
	c := newCluster(t)
	repeated, tls := c.ingress("a/repeated", "/"+strings.Repeat("x", 100<<10)+"=web"), networkingv1.IngressTLS{SecretName: "tls"}
	var hosts []string
	for n := range 5000 {
		hosts = append(hosts, fmt.Sprint("h", n, ".org"))
	}
	tls.Hosts = hosts
	repeated.Spec.TLS = []networkingv1.IngressTLS{tls}
	c.gateway("b/g", "[{name: http, port: 80, protocol: HTTP}]")
	c.route("b/headers", "b/g", fmt.Sprintf("{hostnames: [%s], rules: [{matches: [%s], filters: [{type: RequestHeaderModifier, requestHeaderModifier: {add: [%s]}}]}]}",
		strings.Join(hosts[:16], ","), strings.Repeat("{},", 64), strings.Repeat("{name: a, value: "+strings.Repeat("v", 4000)+"},", 16)))
	for n, pattern := range []string{"(?:" + strings.Repeat("x", 1000) + "){1000}", "((a{10}b){10}c){10,}x{1000}", "/[a-z0-9-]{1,63}/[0-9a-f]{40}"} {
		c.route(fmt.Sprint("b/pattern", n), "b/g", fmt.Sprintf("rules: [{matches: [{path: {type: RegularExpression, value: %q}}]}]", pattern))
	}
	c.settle()
	c.expectProblem(repeated, "4 MiB of rules", false)
	if got := c.parents(); !slices.Equal(got, []string{"TooManyRoutes", "UnsupportedValue", "UnsupportedValue", ""}) {
		t.Errorf("the routes are rejected for %q", got)
	}
}

// BenchmarkBuild is an agent's work for one change among 1,000 routes with TLS.
func BenchmarkBuild(b *testing.B) {
	c := newCluster(b)
	for n := range 1000 {
		c.ingress(fmt.Sprintf("n%d/i%d", n%10, n), fmt.Sprintf("h%d.example.com/=s%d", n, n)).Spec.TLS = []networkingv1.IngressTLS{{SecretName: fmt.Sprint("tls", n)}}
	}
	c.settle()
	for b.Loop() {
		Build(&c.Input).Endpoints(func(Name) []*Slice { return nil })
	}
}
