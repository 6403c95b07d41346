package e2e

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/cert"
)

// siteLab is a cluster with one ingress node and the Gateway API. The namespaces live and staging each
// have a Service web, whose responses begin with the namespace.
type siteLab struct {
	*testCluster
	live, staging *clientProgram
}

func newSiteLab(t *testing.T) *siteLab {
	c := newCluster(t, 1, "node-monitor-grace: 2m\n")
	space := func(name string) *clientProgram {
		p := c.sheepctl(t)
		p.run(t, "create", "namespace", name)
		p.namespace = name
		p.run(t, "create", "deployment", name, "--image="+webRef)
		p.run(t, "expose", "deployment", name, "--name=web", "--port=80", "--target-port=8080")
		return p
	}
	s := &siteLab{c, space("live"), space("staging")}
	module, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "sigs.k8s.io/gateway-api").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{"gatewayclasses", "gateways", "httproutes", "grpcroutes", "referencegrants"} {
		s.live.run(t, "create", "-f", filepath.Join(strings.TrimSpace(string(module)), "config/crd/standard/gateway.networking.k8s.io_"+kind+".yaml"))
	}
	c.awaitOutput(t, s.live, "get gatewayclass", "shepherd")
	return s
}

// visit returns the status, the namespace that has responded, and the first name in the certificate.
func (s *siteLab) visit(ctx context.Context, url string) string {
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		_, port, _ := strings.Cut(address, ":")
		return s.desk.Dial(ctx, network, s.workers[0].IP+":"+port)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err.Error()
	}
	if password, ok := request.URL.User.Password(); ok {
		request.SetBasicAuth(request.URL.User.Username(), password)
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err.Error()
	}
	result := fmt.Sprint(response.StatusCode)
	if namespace, _, _ := strings.Cut(string(body), "-"); response.StatusCode == http.StatusOK {
		result += " " + namespace
	}
	if response.TLS != nil {
		result += " " + response.TLS.PeerCertificates[0].DNSNames[0]
	}
	return result
}

// check tests lines such as "http://shop.test/ -> 308".
func (s *siteLab) check(ctx context.Context, lines []string) error {
	for _, line := range lines {
		url, want, _ := strings.Cut(line, " -> ")
		if got := s.visit(ctx, url); got != want {
			return fmt.Errorf("%s gives %q, want %q", url, got, want)
		}
	}
	return nil
}

func (s *siteLab) expect(t *testing.T, lines ...string) {
	t.Helper()
	s.await(t, 30*time.Second, "the proxy's responses", func(ctx context.Context) error { return s.check(ctx, lines) })
}

// throughout requires the lines to hold for every request while do runs, and after it.
func (s *siteLab) throughout(t *testing.T, lines []string, do func()) {
	ctx, stop := context.WithCancel(t.Context())
	var visitor sync.WaitGroup
	defer visitor.Wait()
	defer stop()
	visitor.Go(func() {
		for range time.Tick(20 * time.Millisecond) {
			last := ctx.Err() != nil
			if err := s.check(t.Context(), lines); err != nil {
				t.Error(err)
				return
			} else if last {
				return
			}
		}
	})
	do()
}

// awaitTable returns once the proxy has a table that is newer than this call.
func (s *siteLab) awaitTable(t *testing.T, name string) {
	t.Helper()
	s.live.apply(t, ingressManifest("marker", name+".marker.test/", "", ""))
	s.expect(t, "http://"+name+".marker.test/ -> 200 live")
}

func ingressManifest(name, url, annotations, tls string) string {
	host, path, _ := strings.Cut(url, "/")
	return fmt.Sprintf(`---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: %s, annotations: {%s}}
spec:
  ingressClassName: shepherd
  tls: [%s]
  rules: [{host: %q, http: {paths: [{path: %q, pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}]}}]
`, name, annotations, tls, host, "/"+path)
}

// siteGateway serves NAME.test by HTTPS, with a rule for all paths and one that is refused.
func siteGateway(name, secret string) string {
	return fmt.Sprintf(`---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: %[1]s}
spec:
  gatewayClassName: shepherd
  listeners: [{name: https, port: 443, protocol: HTTPS, hostname: %[1]s.test, tls: {certificateRefs: [{name: %[2]s}]}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: %[1]s}
spec:
  parentRefs: [{name: %[1]s}]
  rules:
  - backendRefs: [{name: web, port: 80}]
  - matches: [{path: {type: RegularExpression, value: "/admin/(?!public).*"}}]
    filters: [{type: ExtensionRef, extensionRef: {group: traefik.io, kind: Middleware, name: auth}}]
`, name, secret)
}

// siteSecret returns the Secret shop, and the same with its chain in the wrong order.
func siteSecret(t *testing.T, names ...string) (good, reversed string) {
	chain, key, err := cert.GenerateSelfSignedCertKey(names[0], nil, names[1:])
	if err != nil {
		t.Fatal(err)
	}
	const format = "---\n{apiVersion: v1, kind: Secret, metadata: {name: shop}, type: kubernetes.io/tls, stringData: {tls.crt: %q, tls.key: %q}}\n"
	leaf, ca := pem.Decode(chain)
	return fmt.Sprintf(format, chain, key), fmt.Sprintf(format, slices.Concat(ca, pem.EncodeToMemory(leaf)), key)
}

// TestNoSiteIsExposed makes an operator's mistakes, and visits the sites through the built-in proxy.
//
//gate:ci a broken certificate turned HTTPS into HTTP
func TestNoSiteIsExposed(t *testing.T) {
	s := newSiteLab(t)
	t.Run("placeholder", s.testPlaceholder)
	t.Run("refusals", s.testRefusals)
	t.Run("protection", s.testProtection)
	t.Run("warnings", s.testWarnings)
	t.Run("names", s.testNames)
	t.Run("last good certificate", s.testLastGood)
}

func (s *siteLab) testPlaceholder(t *testing.T) {
	const token = "pending.test/.well-known/acme-challenge/token"
	s.live.apply(t, ingressManifest("pending", "pending.test/", "cert-manager.io/issuer: ca", "{hosts: [pending.test], secretName: absent}")+
		ingressManifest("solver", token, "nginx.ingress.kubernetes.io/whitelist-source-range: '0.0.0.0/0,::/0'", "")+
		ingressManifest("traefik", "traefik.test/", "traefik.ingress.kubernetes.io/router.tls: 'true'", "")+
		ingressManifest("bare", "bare.test/", "", "{}")+siteGateway("waiting", "absent"))
	for _, host := range []string{"pending.test", "traefik.test", "bare.test"} {
		s.expect(t, "http://"+host+" -> 308", "https://"+host+" -> 200 live placeholder.invalid")
	}
	s.expect(t, "http://"+token+" -> 200 live", "https://"+token+" -> 200 live placeholder.invalid", "https://waiting.test -> 200 live placeholder.invalid")
	s.awaitOutput(t, s.live, `get gateway waiting -o jsonpath={.status.conditions[?(@.type=="Programmed")].status}`, "False")
	s.live.steps(t, []step{{args: "doctor", refused: true, want: []string{"host/traefik.test", "host/bare.test", "secret/live/absent", "gateway/live/waiting"}}})
}

func (s *siteLab) testRefusals(t *testing.T) {
	const allowList = "nginx.ingress.kubernetes.io/whitelist-source-range: the-office"
	s.live.apply(t, ingressManifest("blog", "blog.test/", "", "")+ingressManifest("login", "blog.test/wp-login", allowList, "")+
		ingressManifest("users", "blog.test/users?/.*", allowList, "")+siteGateway("filtered", "absent"))
	s.expect(t, "http://blog.test/wp-content -> 200 live", "http://blog.test/wp-login.php -> 503", "http://blog.test//WP-%4Cogin.php -> 503", "http://blog.test/user/1 -> 503",
		"https://filtered.test/ -> 200 live placeholder.invalid", "https://filtered.test/admin/x -> 500 placeholder.invalid")
}

func (s *siteLab) testProtection(t *testing.T) {
	publish := func(password string, options ...string) {
		t.Helper()
		if out, code := s.live.try(t, password+"\n", append([]string{"publish", "web", "admin.test", "--no-tls", "--timeout=0"}, options...)...); code != 0 {
			t.Fatal(out)
		}
	}
	publish("first", "--basic-auth=alice")
	publish("other", "--basic-auth=bob")
	s.expect(t, "http://admin.test -> 401", "http://alice:first@admin.test -> 200 live", "http://bob:other@admin.test -> 200 live")
	publish("second", "--basic-auth=alice")
	s.expect(t, "http://alice:second@admin.test -> 200 live", "http://alice:first@admin.test -> 401", "http://bob:other@admin.test -> 200 live")
	publish("", "--allow=192.0.2.0/24")
	s.expect(t, "http://bob:other@admin.test -> 403")
	publish("", "--allow=10.0.0.0/8")
	s.expect(t, "http://bob:other@admin.test -> 200 live")
	s.live.run(t, "patch", "secret", "admin.test-auth", "-p", `{"stringData":{"auth":""}}`) // which nodes may no longer read
	s.expect(t, "http://bob:other@admin.test -> 503")
	publish("third", "--basic-auth=alice")
	s.expect(t, "http://alice:third@admin.test -> 200 live")

	const remedy = "annotate service web -n staging --overwrite auth-clients.shepherd.io/live=true"
	site := ingressManifest("sso", "sso.test/", "nginx.ingress.kubernetes.io/auth-url: 'http://web.staging.svc.cluster.local/'", "")
	if out, code := s.live.try(t, site, "apply", "-f", "-"); code != 0 || !strings.Contains(out, "sheepctl "+remedy) {
		t.Errorf("apply exits with %d and prints %q, want a warning with the remedy", code, out)
	}
	s.expect(t, "http://sso.test -> 503")
	s.staging.run(t, strings.Fields(remedy)...)
	s.expect(t, "http://sso.test -> 200 live")
	s.staging.run(t, "patch", "service", "web", "-p", `{"spec":{"selector":{"app":"none"}}}`)
	s.expect(t, "http://sso.test -> 500")
	s.staging.run(t, "patch", "service", "web", "-p", `{"spec":{"selector":{"app":"staging"}}}`)
}

func (s *siteLab) testWarnings(t *testing.T) {
	apply := func(p *clientProgram, manifest, warning string) {
		t.Helper()
		if out, code := p.try(t, manifest, "apply", "-f", "-"); code != 0 || !strings.Contains(out, warning) {
			t.Errorf("apply exits with %d and prints %q, want the warning %q", code, out, warning)
		}
	}
	const nginx = "nginx.ingress.kubernetes.io/"
	s.live.apply(t, ingressManifest("api", "two.test/api", nginx+"allowlist-source-range: 192.0.2.1", ""))
	apply(s.live, ingressManifest("all", "two.test/(.*)", nginx+"use-regex: 'true'", ""), "Ingress api: Requests for /api")
	s.expect(t, "http://two.test/ -> 200 live", "http://two.test/api/x -> 403")
	apply(s.staging, ingressManifest("all", "two.test/", "", ""), "belongs to another namespace")
	apply(s.live, siteGateway("rpc", "absent")+`---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: rpc}
spec: {parentRefs: [{name: rpc}]}
`, "does not support the kind GRPCRoute")
	s.awaitOutput(t, s.live, "describe grpcroute rpc", "Use an HTTPRoute")
	s.await(t, time.Minute, "the findings", func(context.Context) error {
		out, _ := s.live.try(t, "", "doctor")
		if !strings.Contains(out, "grpcroute/live/rpc") || !strings.Contains(out, "ingress/live/api") {
			return fmt.Errorf("doctor prints %s", out)
		}
		return nil
	})
}

func (s *siteLab) testNames(t *testing.T) {
	site := ingressManifest("www", "www.corp.test/", "shepherd.io/issuer: private", "{hosts: [www.corp.test], secretName: www}") + siteGateway("portal", "absent")
	served := []string{"https://www.corp.test -> 200 live www.corp.test", "https://portal.test -> 200 live placeholder.invalid"}
	s.live.apply(t, site)
	s.expect(t, served...)
	s.staging.apply(t, site)
	s.awaitOutput(t, s.staging, "get events", "HostConflict")
	if out, code := s.live.try(t, site, "replace", "--force", "-f", "-"); code != 0 {
		t.Fatal(out)
	}
	s.awaitTable(t, "replaced")
	s.expect(t, served...)

	s.live.run(t, "delete", "ingress", "www")
	s.live.run(t, "annotate", "ingressclass", "shepherd", "domains.shepherd.io/live=*.bound.test")
	s.staging.apply(t, ingressManifest("new", "a.b.bound.test/", "shepherd.io/issuer: private", "{hosts: [a.b.bound.test], secretName: www}"))
	s.awaitOutput(t, s.staging, "get events", "*.bound.test is bound to another namespace")
	s.awaitTable(t, "deleted")
	s.expect(t, "http://www.corp.test -> 404", "http://a.b.bound.test -> 404")
	if _, err := s.client.CoreV1().Secrets("staging").Get(t.Context(), "www", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("reading staging's certificate gives %v, want none to exist", err)
	}
	s.live.run(t, "annotate", "ingressclass", "shepherd", "domains.shepherd.io/staging=www.corp.test,portal.test")
	s.expect(t, "https://www.corp.test -> 200 staging www.corp.test", "https://portal.test -> 200 staging placeholder.invalid")
}

func (s *siteLab) testLastGood(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	worker := s.workers[0]
	first, _ := siteSecret(t, "first.test", "shop.test", "store.test")
	second, reversed := siteSecret(t, "second.test", "shop.test", "store.test")
	s.live.apply(t, first+ingressManifest("shop", "shop.test/", "", "{hosts: [shop.test], secretName: shop}")+siteGateway("store", "shop"))
	kept := []string{"http://shop.test -> 308", "https://shop.test -> 200 live first.test", "https://store.test -> 200 live first.test"}
	s.expect(t, kept...)
	s.throughout(t, kept, func() {
		s.live.apply(t, reversed)
		s.awaitOutput(t, s.live, "describe ingress shop", "last good certificate")
		s.awaitOutput(t, s.live, "describe gateway store", "last good certificate")
		must(s.leader(t).Daemon.Kill())
		must(worker.Daemon.Kill())
		s.restore(t)
		s.awaitTable(t, "restarted")
		s.live.run(t, "delete", "secret", "shop")
		s.awaitTable(t, "no-secret")
	})

	proxies := processes(filepath.Join(worker.Data(), "ingress"))
	if len(proxies) != 1 {
		t.Fatalf("the worker's proxies are %v", proxies)
	}
	must(syscall.Kill(proxies[0].pid, syscall.SIGKILL))
	s.expect(t, kept...)

	wrong, _ := siteSecret(t, "elsewhere.test")
	s.live.apply(t, wrong)
	must(worker.PowerOff())
	must(powerOn(worker))
	s.expect(t, kept...)
	s.live.apply(t, second)
	s.expect(t, "https://shop.test -> 200 live second.test", "https://store.test -> 200 live second.test")
}
