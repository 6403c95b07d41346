package ingress

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

// describe returns all of a result that callers read, one line for each item.
func describe(t testing.TB, r *Result) (lines []string) {
	add := func(what string, values ...any) {
		text, err := json.Marshal(values)
		check(t, err)
		lines = append(lines, what+" "+string(text))
	}
	table := *r.Table
	table.Listeners = nil
	table.Certificates = cowmap.Map[string, routetable.Certificate]{}
	for _, key := range slices.Sorted(r.Table.Certificates.Keys()) {
		private := r.Table.Certificates.Get(key).Key
		add("certificate", key, len(private), private[:min(len(private), 64)])
	}
	add("table", table)
	for _, l := range r.Table.Listeners {
		add("listener", l.Port, l.TLS, l.Optional)
		for _, h := range l.Hosts {
			add("host", l.Port, h)
		}
	}
	add("backends", r.Backends)
	add("grants", r.Grants)
	add("recorded", r.Recorded)
	add("names", fmt.Sprint(r.Services.Plain()), fmt.Sprint(r.Secrets.Plain()), r.Settings.Problem)
	for _, i := range r.Ingresses {
		add("Ingress", fmt.Sprintf("%p", i.Object), i.Object.Name, i.Ports, i.Problems, i.BackendsOptional)
	}
	for _, route := range r.HTTPRoutes {
		add("HTTPRoute", fmt.Sprintf("%p", route.Object), route.Object.Name, route.Parents, route.BadReference, route.Invalid)
	}
	for _, g := range r.Gateways {
		add("Gateway", fmt.Sprintf("%p", g.Object), g.Rejected)
		for _, l := range g.Listeners {
			add("Gateway's listener", l, l.Usable())
		}
	}
	add("other", r.GatewayClasses, len(r.OtherRoutes))
	return lines
}

func expectSameLines(t testing.TB, what string, got, want []string) {
	t.Helper()
	for i := range max(len(got), len(want)) {
		if i >= min(len(got), len(want)) || got[i] != want[i] {
			t.Fatalf("%s differs:\n got %v\nwant %v", what, got[i:min(i+1, len(got))], want[i:min(i+1, len(want))])
		}
	}
}

// history changes a cluster at random. It never changes an object in place.
type history struct {
	*cluster
	*rand.Rand
	// changed gets what Tracker.Changed needs.
	changed func(Source, Name)
	// odd is the chance of each feature that connects routes.
	odd   float64
	pairs map[Name]KeyPair
	good  KeyPair
	// namespaces has the label "team" of each.
	namespaces map[string]string
}

func newHistory(t *testing.T, seed uint64, changed func(Source, Name)) *history {
	h := &history{cluster: newCluster(t), Rand: rand.New(rand.NewPCG(seed, 1)), changed: changed,
		odd: []float64{0.01, 0.04, 0.15}[seed%3], pairs: map[Name]KeyPair{}, namespaces: map[string]string{}}
	h.good = h.KeyPair(Name{Name: "tls"})
	h.good.Passwords.Hashes = map[string]string{"user": "hash"}
	h.Now = time.Unix(1000, 0)
	h.KeyPair = func(n Name) KeyPair {
		if pair, ok := h.pairs[n]; ok {
			return pair
		}
		return ParseSecret(nil)
	}
	h.LastGood = func(n Name) KeyPair { return h.KeyPair(LastGoodName(n)) }
	h.NamespaceGone = func(name string) bool { return h.namespaces[name] == "gone" }
	h.NamespaceLabels = func(name string) map[string]string { return map[string]string{"team": h.namespaces[name]} }
	return h
}

func (h *history) pick(choices ...string) string { return choices[h.IntN(len(choices))] }
func (h *history) rarely() bool                  { return h.Float64() < h.odd }
func (h *history) namespace() string             { return h.pick("a", "a", "b", "c") }
func (h *history) backend() string               { return fmt.Sprint("s", h.IntN(20)) }
func (h *history) secret() string                { return fmt.Sprint("tls", h.IntN(6)) }

func (h *history) host() string {
	if h.rarely() {
		return h.pick("", "*.example.com", "*.example.org", "*.h1.example.com", "login.example.com", "gate.example.com")
	}
	return fmt.Sprintf("%sh%d.example.%s", h.pick("", "", "", "www."), h.IntN(25), h.pick("com", "com", "org"))
}

func (h *history) newIngress(name string) *networkingv1.Ingress {
	rule := func() string { return h.host() + h.pick("/", "/api", "/auth", "/(.*)", "/a/") + "=" + h.backend() }
	i := h.ingress(name, rule())
	if h.IntN(5) == 0 {
		i.Spec.Rules = append(i.Spec.Rules, h.ingress(name, rule()).Spec.Rules...)
	}
	if h.IntN(3) == 0 {
		host := h.pick(i.Spec.Rules[0].Host, i.Spec.Rules[0].Host, wildcardOf(i.Spec.Rules[0].Host).name, h.host())
		i.Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{host}, SecretName: h.secret()}}
	}
	if h.IntN(2) == 0 {
		nginx(i, strings.Fields(h.pick("use-regex=true", "canary=true", "from-to-www-redirect=true", "server-alias="+h.host(),
			"ssl-redirect=true", "allowlist-source-range=10.0.0.1", "auth-type=basic auth-secret="+h.secret(),
			"auth-url=http://$host/auth", "backend-protocol=HTTPS", "server-snippet=deny", "ssl-passthrough=true"))...)
	}
	switch {
	case h.rarely():
		nginx(i, "auth-url=http://"+h.pick("login.example.com", h.host())+"/auth")
	case h.rarely():
		annotate(i, traefikPrefix+"router.middlewares=a-auth@kubernetescrd")
	case h.rarely():
		i.Spec.DefaultBackend = serviceBackend(h.backend())
	case h.rarely():
		i.Spec.IngressClassName = new("nginx")
	}
	return i
}

func (h *history) newRoute(name string) *gatewayv1.HTTPRoute {
	rule := h.pick(
		fmt.Sprintf("{backendRefs: [{name: %s, port: 80}]}", h.backend()),
		fmt.Sprintf("{matches: [{path: {value: /api}}], backendRefs: [{name: %s, namespace: b, port: 80}]}", h.backend()),
		"{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}",
		"{filters: [{type: ExternalAuth}]}")
	hosts := fmt.Sprintf("[%q]", h.host())
	if h.IntN(5) == 0 {
		hosts = fmt.Sprintf("[%q, %q]", h.host(), h.host())
	}
	return h.route(name, h.pick("a/g", "a/g", "b/g"), "{hostnames: "+hosts+", rules: ["+rule+"]}")
}

func (h *history) newGateway(name string) *gatewayv1.Gateway {
	var listeners []string
	for n := range 1 + h.IntN(3) {
		listeners = append(listeners, fmt.Sprintf("{name: l%d, %s, %s allowedRoutes: {namespaces: %s}}", n,
			h.pick("port: 80, protocol: HTTP", "port: 8080, protocol: HTTP", "port: 443, protocol: HTTPS, tls: {options: {a: b}}",
				"port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tls0}]}", "port: 8080, protocol: HTTPS"),
			h.pick("", "", "hostname: '*.example.com',", "hostname: gate.example.com,", "hostname: h1.example.com,"),
			h.pick("{from: All}", "{from: All}", "{from: Selector, selector: {matchLabels: {team: x}}}")))
	}
	return h.gateway(name, "["+strings.Join(listeners, ",")+"]")
}

// apply returns a list in which object stands for its earlier version, whose age it keeps.
func apply[T metav1.Object](list []T, object T) []T {
	for _, old := range versionsOf(list, object) {
		object.SetCreationTimestamp(old.GetCreationTimestamp())
	}
	list, _ = replace(list, object)
	return list
}

func removeOne[T any](h *history, list []T) []T {
	if len(list) == 0 {
		return list
	}
	at := h.IntN(len(list))
	return slices.Concat(list[:at], list[at+1:])
}

// newObject returns a route that the cluster does not have yet.
func (h *history) newObject() metav1.Object {
	defer func(in Input) { h.Input = in }(h.Input)
	name := fmt.Sprintf("%s/r%d", h.namespace(), h.IntN(15))
	if h.IntN(2) == 0 {
		return h.newIngress(name)
	}
	return h.newRoute(name)
}

// record does the leader's work for some namespaces.
func (h *history) record(result *Result) {
	for _, namespace := range []string{"a", "b", "c"} {
		if h.IntN(3) == 0 {
			continue
		}
		name := wire.IngressGrantsName(namespace)
		h.Records = slices.DeleteFunc(slices.Clone(h.Records), func(r *corev1.ConfigMap) bool { return r.Name == name })
		if grants := result.Grants[namespace]; grants != nil && !h.rarely() {
			h.Records = append(h.Records, &corev1.ConfigMap{Data: grants.Data(), ObjectMeta: metav1.ObjectMeta{
				Name: name, Labels: map[string]string{wire.LabelIngress: wire.IngressGrants}}})
		}
	}
}

func (h *history) step(last *Result) {
	switch n := h.IntN(100); {
	case n < 50:
		switch object := h.newObject().(type) {
		case *networkingv1.Ingress:
			h.Ingresses = apply(h.Ingresses, object)
		case *gatewayv1.HTTPRoute:
			h.HTTPRoutes = apply(h.HTTPRoutes, object)
		}
	case n < 55:
		h.Ingresses = removeOne(h, h.Ingresses)
	case n < 60:
		h.HTTPRoutes = removeOne(h, h.HTTPRoutes)
	case n < 72:
		h.record(last)
	case n < 77:
		name := Name{Namespace: h.namespace(), Name: h.backend()}
		h.services[name] = &corev1.Service{Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{
			{Port: int32(80 + h.IntN(3)/2), AppProtocol: new(h.pick("h2c", "http"))}}}}
		h.changed(SourceService, name)
	case n < 85:
		h.changeSecret()
	case n < 88:
		h.Now = h.Now.Add(time.Duration(h.IntN(5)-1) * clockSkew)
	case n < 91:
		name := h.namespace()
		h.namespaces[name] = h.pick("x", "y", "gone")
		h.changed(SourceNamespace, Name{Name: name})
	default:
		h.changeShared()
	}
}

// hugeKey fits a namespace twice.
var hugeKey = make([]byte, namespaceLimit.certificateBytes/3)

func (h *history) changeSecret() {
	name := Name{Namespace: h.namespace(), Name: h.secret()}
	if h.IntN(3) == 0 {
		name = LastGoodName(name)
	}
	pair := h.good
	pair.Key = fmt.Append(nil, h.Int())
	if h.rarely() {
		pair.Key = hugeKey
	}
	pair.notBefore = h.Now.Add(time.Duration(h.IntN(6)-3) * clockSkew)
	pair.notAfter = pair.notBefore.Add(time.Duration(h.IntN(10)) * clockSkew)
	h.pairs[name] = pair
	if h.IntN(4) == 0 {
		delete(h.pairs, name)
	}
	h.changed(SourceSecret, name)
}

func (h *history) changeShared() {
	switch h.IntN(9) {
	case 0, 1, 2:
		others := h.Gateways
		h.Gateways = apply(others, h.newGateway(h.pick("a/g", "b/g")))
	case 3, 4: // its status
		for _, g := range h.Gateways {
			h.Gateways = apply(h.Gateways, g.DeepCopy())
		}
	case 5:
		h.IngressClasses = []*networkingv1.IngressClass{h.IngressClasses[0].DeepCopy(), h.IngressClasses[1]}
		h.IngressClasses[0].Annotations[wire.AnnotationGatewayPorts] = "8080"
		h.bind(h.namespace(), h.host())
	case 6:
		h.ReferenceGrants = []*gatewayv1.ReferenceGrant{{ObjectMeta: h.meta("b/grant"), Spec: gatewayv1.ReferenceGrantSpec{
			From: []gatewayv1.ReferenceGrantFrom{{Group: gatewayv1.GroupName, Kind: KindHTTPRoute, Namespace: gatewayv1.Namespace(h.namespace())}},
			To:   []gatewayv1.ReferenceGrantTo{{Kind: "Service"}}}}}
	case 7:
		other := &OtherRoute{ObjectMeta: h.meta(h.namespace() + "/tcp")}
		other.Spec.ParentRefs = []gatewayv1.ParentReference{{Name: "g"}}
		h.OtherRoutes = []*OtherRoute{other}
	case 8: // so that the ports 80 and 443 close
		h.Ingresses = h.Ingresses[:min(len(h.Ingresses), h.IntN(2)*100)]
	}
}

var trackerSeeds = flag.Uint64("tracker.seeds", 30, "how many random histories to compare with a build from nothing")

func TestATrackerEqualsABuildFromNothing(t *testing.T) {
	seeds := *trackerSeeds
	if testing.Short() {
		seeds = 3
	}
	patched := 0
	for seed := range seeds {
		tracker, warner := &Tracker{}, &Tracker{WithoutHosts: true}
		h := newHistory(t, seed, func(source Source, name Name) {
			tracker.Changed(source, name)
			warner.Changed(source, name)
		})
		last := tracker.Update(&h.Input)
		lastLines := describe(t, last)
		for step := range 150 {
			for range 1 + h.IntN(3) {
				h.step(last)
			}
			where, merged := fmt.Sprintf("seed %d, step %d: ", seed, step), tracker.merged
			result := tracker.Update(&h.Input)
			if step%5 == 0 {
				expectSameLines(t, where+"the earlier result", describe(t, last), lastLines)
			}
			last, lastLines = result, describe(t, result)
			expectSameLines(t, where+"the result", lastLines, describe(t, Build(&h.Input)))
			if tracker.merged == merged && len(tracker.parts) > 1 {
				patched++
			}
			object := h.newObject()
			want, _ := warningsFor(h.Input, readGrants(h.Records), object)
			expectSameLines(t, where+"the warning", warner.WarningsFor(h.Input, object), want)
		}
	}
	if patched < int(seeds)*30 {
		t.Errorf("only %d of %d updates have kept other parts", patched, seeds*150)
	}
}

// The maps are large enough to have a base, whose entries change and go.
func TestPatchesOfManyRoutesEqualABuildFromNothing(t *testing.T) {
	const routes = 80
	random := rand.New(rand.NewPCG(1, 2))
	n := newNode(t, routes)
	encode := func(value any) []byte {
		text, err := json.Marshal(value)
		check(t, err)
		return text
	}
	received := &routetable.Table{}
	check(t, json.Unmarshal(encode(n.table), received))
	for step := range 40 {
		earlier, earlierText := n.table, encode(n.table)
		for change := range random.IntN(8) {
			at := random.IntN(len(n.Ingresses))
			name := fmt.Sprintf("%s/r%d-%d", []string{"a", "a", "b"}[random.IntN(3)], step, change)
			n.Ingresses = slices.Concat(n.Ingresses[:at], n.Ingresses[at+1:])
			n.ingress(name, fmt.Sprintf("i%d.example.com/=s%d", random.IntN(2*routes), random.IntN(2*routes)))
		}
		if random.IntN(2) == 0 {
			n.record()
		}
		var patch routetable.Patch
		check(t, json.Unmarshal(encode(n.update()), &patch))
		patched, err := patch.Apply(received)
		check(t, err)
		received = patched

		whole := Build(&n.Input)
		expectSameLines(t, fmt.Sprint("the result of step ", step), describe(t, n.result), describe(t, whole))
		if !slices.Equal(encode(received), encode(whole.Endpoints(func(Name) []*Slice { return nil }))) {
			t.Fatalf("step %d gives the proxy another table", step)
		}
		if !slices.Equal(encode(earlier), earlierText) {
			t.Fatalf("step %d has changed the earlier table", step)
		}
	}
}

// Each part is far below the limits that their sum exceeds.
func TestATrackerAppliesTheLimitsToTheSum(t *testing.T) {
	c := newCluster(t)
	tracker, warner := &Tracker{}, &Tracker{}
	update := func() {
		t.Helper()
		expectSameLines(t, "the result", describe(t, tracker.Update(&c.Input)), describe(t, Build(&c.Input)))
	}
	large := func(n int) *networkingv1.Ingress {
		return c.ingress(fmt.Sprint("a/i", n), fmt.Sprintf("h%d.org/%s=web", n, strings.Repeat("x", namespaceLimit.ruleBytes/100)))
	}
	for n := range 48 {
		large(n)
	}
	update()
	for n := 48; n < 51; n++ {
		before := c.Input
		warnings := warner.WarningsFor(before, large(n))
		if (len(warnings) > 0) != (n >= 49) {
			t.Errorf("Ingress %d has the warnings %q", n, warnings)
		}
		update()
	}
	c.Ingresses = c.Ingresses[10:]
	if update(); tracker.whole {
		t.Error("all routes are still built together")
	}
	var names cowmap.Set[string]
	for n := range maxReleasedBytes / 200 {
		names.Set(fmt.Sprintf("%0200d.org", n), true)
	}
	released := Grants{releasedHosts: names}
	c.Records = []*corev1.ConfigMap{{Data: released.Data(), ObjectMeta: metav1.ObjectMeta{
		Name: wire.IngressGrantsName("b"), Labels: map[string]string{wire.LabelIngress: wire.IngressGrants}}}}
	update()
}

func TestATrackerKeepsAWildcardThatARouteWaitsFor(t *testing.T) {
	c := newCluster(t)
	wildcard := c.ingress("a/all", "*.example.com/=web")
	c.settle()
	c.remove(wildcard)
	c.NamespaceGone = func(name string) bool { return name == "a" }
	c.ingress("b/shop", "shop.example.com/=web")
	c.ingress("c/all", "/=web")
	expectSameLines(t, "the result", describe(t, new(Tracker).Update(&c.Input)), describe(t, Build(&c.Input)))
}

func TestAChangeBuildsOnlyTheRoutesNearIt(t *testing.T) {
	c := newCluster(t)
	c.ingress("a/all", "*.example.com/=all")
	c.gateway("a/g", "[{name: l, port: 80, protocol: HTTP}]")
	addIngress := func(n int) *networkingv1.Ingress {
		i := c.ingress(fmt.Sprint("a/i", n), fmt.Sprintf("i%d.example.com/=i%[1]d", n))
		i.Spec.TLS = []networkingv1.IngressTLS{{Hosts: []string{"*.example.com"}, SecretName: "tls"}}
		return i
	}
	for n := range 200 {
		addIngress(n)
		c.route(fmt.Sprint("a/r", n), "a/g", fmt.Sprintf("{hostnames: [r%d.example.com], rules: [{backendRefs: [{name: r%[1]d, port: 80}]}]}", n))
	}
	c.settle()
	tracker, warner := &Tracker{}, &Tracker{}
	tracker.Update(&c.Input)
	warner.WarningsFor(c.Input, c.Ingresses[1])
	read, service := map[Name]bool{}, c.Service
	c.Service = func(name Name) *corev1.Service {
		read[name] = true
		return service(name)
	}
	changes := map[string]func(){
		"an edited Ingress":   func() { c.Ingresses[9] = c.Ingresses[9].DeepCopy() },
		"a new Ingress":       func() { addIngress(200) },
		"a new record":        func() { addIngress(201); c.settle() },
		"an edited HTTPRoute": func() { c.HTTPRoutes[9] = c.HTTPRoutes[9].DeepCopy() },
		"a deleted HTTPRoute": func() { c.HTTPRoutes = c.HTTPRoutes[1:] },
		"a Gateway's status":  func() { c.Gateways[0] = c.Gateways[0].DeepCopy() },
		"a Service":           func() { tracker.Changed(SourceService, Name{Namespace: "a", Name: "i50"}) },
	}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		changes[name]()
		clear(read)
		tracker.Update(&c.Input)
		warner.WarningsFor(c.Input, c.HTTPRoutes[100])
		if len(read) > 4*tracker.partSize() {
			t.Errorf("%s has made %d of 400 routes look up their Service", name, len(read))
		}
	}
}
