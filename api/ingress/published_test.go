package ingress

import (
	"fmt"
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
)

// Each case must give the leader, which knows all, and sheepctl, which knows only the Ingresses, the same sites.
func TestSites(t *testing.T) {
	annotated := func(rule string, pairs ...string) func(*cluster) {
		return func(c *cluster) {
			i := c.ingress("shop/web", rule)
			i.Spec.Rules[0].HTTP.Paths[0].PathType = new(networkingv1.PathTypeImplementationSpecific)
			for ; len(pairs) > 0; pairs = pairs[2:] {
				i.Annotations[strings.Replace(pairs[0], "n/", nginxPrefix, 1)] = pairs[1]
			}
		}
	}
	for name, tc := range map[string]struct {
		setUp func(*cluster)
		want  string
	}{
		"the shortest path": {func(c *cluster) { c.ingress("shop/web", "a.test/cart=x", "a.test/v1=y") }, "http://a.test/v1 unnamed"},
		"a rewrite":         {annotated("a.test/api(/|$)(.*)=web", "n/rewrite-target", "/$2"), "http://a.test/api/ unnamed"},
		"classes":           {annotated(`a.test/v[0-9]+/\w{2}=web`, "n/use-regex", "true"), "http://a.test/v9/zz unnamed"},
		"app-root":          {annotated("a.test/=web", "n/app-root", "/app"), "http://a.test/app"},
		"a final slash":     {annotated("a.test/Docs/=web"), "http://a.test/Docs/ unnamed"},
		"a wildcard":        {annotated("*.a.test/=web"), "http://shepherd-probe.a.test/"},
		"no host":           {annotated("/=web"), "http://shepherd-probe.invalid/"},
		"an allow list":     {annotated("a.test/=web", "n/whitelist-source-range", "10.0.0.0/8"), "http://a.test/ guard"},
		"a password":        {annotated("a.test/=web", "n/auth-type", "basic", "n/auth-secret", "users"), "http://a.test/ guard"},
		"a login":           {annotated("a.test/x=web", "n/auth-url", "http://auth/check"), "http://a.test/x guard"},
		"a redirect":        {annotated("a.test/=web", "n/permanent-redirect", "https://b.test"), "http://a.test/ redirect"},
		"passthrough":       {annotated("a.test/=web", "n/ssl-passthrough", "true"), "https://a.test/ passthrough"},
		"an alias":          {annotated("a.test/=web", "n/server-alias", "b.test"), "http://a.test/, http://b.test/"},
		"a chosen path":     {annotated("a.test/=web", AnnotationProbePath, "/up?deep=1"), "http://a.test/up?deep=1"},
		"no probes":         {annotated("a.test/=web", AnnotationProbePath, "none"), "its annotation shepherd.io/probe-path is none"},
		"another Ingress has the root": {func(c *cluster) {
			c.ingress("shop/web", "a.test/=web")
			c.ingress("shop/home", "a.test/==home").Spec.TLS = []networkingv1.IngressTLS{{SecretName: "tls"}}
		}, "https://a.test/shepherd-probe unnamed, https://a.test/"},
		"another controller, with a snippet": {func(c *cluster) {
			annotated("a.test/x(.*)=web", "n/use-regex", "true", "n/server-snippet", "deny all;")(c)
			c.Ingresses[0].Spec.IngressClassName = new("nginx")
		}, "http://a.test/x guard"},
	} {
		c := newCluster(t)
		tc.setUp(c)
		for who, sites := range map[string][]Site{
			"the leader": Sites(&c.Input, Build(&c.Input)),
			"sheepctl":   Sites(&Input{Ingresses: c.Ingresses}, nil),
		} {
			var got []string
			for _, s := range sites {
				got = append(got, strings.TrimSpace(fmt.Sprint(s.URL, s.NoURL, " ", s.Front)))
			}
			if text := strings.Join(got, ", "); text != tc.want {
				t.Errorf("%s: %s gets %q, want %q", name, who, text, tc.want)
			}
		}
	}
}
