package routesync

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"math/big"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/ingress/proxysync"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

// world is the API and the proxy of a Syncer. Each collection holds at most one object.
type world struct {
	t      *testing.T
	syncer *Syncer
	marked chan struct{}
	// behind is how far the machine's clock is behind the cluster time. Set it before the first mark.
	behind time.Duration

	mu      sync.Mutex
	node    *corev1.Node
	objects map[string]runtime.Object
	failing map[string]error
	watches map[string]*watch.RaceFreeFakeWatcher
	tables  []*routetable.Table
	ports   []proxysync.Port
}

func (w *world) source(name string) apiclient.Source {
	return apiclient.Source{
		List: func(context.Context, metav1.ListOptions) (runtime.Object, error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			list := &metav1.List{}
			if obj := w.objects[name]; obj != nil {
				list.Items = []runtime.RawExtension{{Object: obj.DeepCopyObject()}}
			}
			return list, w.failing[name]
		},
		Watch: func(context.Context, metav1.ListOptions) (watch.Interface, error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.watches[name] = watch.NewRaceFreeFake()
			return w.watches[name], nil
		},
	}
}

func (w *world) SecretSource(_, name string) apiclient.Source { return w.source("secret " + name) }

func (w *world) RouteSources() apiclient.RouteSources {
	return apiclient.RouteSources{IngressClasses: w.source("class"), Ingresses: w.source("ingress"), Services: w.source("service"),
		EndpointSlices: w.source("slice"), Records: w.source("record"), Namespaces: w.source("namespace"), GatewayClasses: w.source("gatewayclass"),
		Gateways: w.source("gateway"), HTTPRoutes: w.source("route"), ReferenceGrants: w.source("grant")}
}

func (w *world) Set(table *routetable.Table) { w.locked(func() { w.tables = append(w.tables, table) }) }

func (w *world) Ports() (ports []proxysync.Port) {
	w.locked(func() { ports = w.ports })
	return ports
}

func (w *world) locked(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

// step makes a change, and returns the tables that follow within a tenth of a second.
func (w *world) step(change func()) (tables []*routetable.Table) {
	w.locked(change)
	time.Sleep(100 * time.Millisecond)
	synctest.Wait()
	w.locked(func() { tables, w.tables = w.tables, nil })
	return tables
}

func (w *world) put(name string, obj runtime.Object) []*routetable.Table {
	return w.step(func() {
		if w.objects[name] = obj; w.watches[name] != nil {
			w.watches[name].Modify(obj.DeepCopyObject())
		}
	})
}

func (w *world) mark(value string) []*routetable.Table {
	return w.step(func() {
		w.node = &corev1.Node{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{wire.AnnotationIngressNode: value}}}
		loop.Kick(w.marked)
	})
}

func (w *world) watching() (names []string) {
	w.locked(func() {
		for name, one := range w.watches {
			if !one.IsStopped() {
				names = append(names, name)
			}
		}
	})
	return names
}

func inWorld(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, marked: make(chan struct{}, 1), failing: map[string]error{}, watches: map[string]*watch.RaceFreeFakeWatcher{}, objects: map[string]runtime.Object{
			"class":   &networkingv1.IngressClass{ObjectMeta: metav1.ObjectMeta{Name: wire.IngressClass}, Spec: networkingv1.IngressClassSpec{Controller: wire.IngressController}},
			"service": &corev1.Service{ObjectMeta: webMeta, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}}},
			"ingress": webIngress("first"), "record": grants("first"), "secret first": keyPair(t), "secret second": keyPair(t), "slice": slice("web", "10.42.0.1"),
		}}
		w.syncer = New(Config{Client: w, Proxy: w, NodeChanged: w.marked, Logger: hclog.NewNullLogger(),
			Now: func() time.Time { return time.Now().Add(w.behind) },
			Node: func() (node *corev1.Node) {
				w.locked(func() { node = w.node })
				return node
			},
			RunReflector: func(ctx context.Context, name string, r *listwatch.Reflector) {
				loop.Retry(ctx, hclog.NewNullLogger(), name, time.Second, r.Run)
			}})
		var wg sync.WaitGroup
		wg.Go(func() { w.syncer.Run(t.Context()) })
		t.Cleanup(wg.Wait)
		test(t, w)
	})
}

var webMeta = metav1.ObjectMeta{Namespace: "a", Name: "web"}

func webIngress(secret string) *networkingv1.Ingress {
	return &networkingv1.Ingress{ObjectMeta: webMeta, Spec: networkingv1.IngressSpec{IngressClassName: new(wire.IngressClass), TLS: []networkingv1.IngressTLS{{SecretName: secret}},
		DefaultBackend: &networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: "web", Port: networkingv1.ServiceBackendPort{Number: 80}}}}}
}

func grants(secret string) *corev1.ConfigMap {
	return &corev1.ConfigMap{Data: map[string]string{wire.GrantedSecrets: secret},
		ObjectMeta: metav1.ObjectMeta{Name: wire.IngressGrantsName("a"), Labels: map[string]string{wire.LabelIngress: wire.IngressGrants}}}
}

func slice(service, ip string) *discoveryv1.EndpointSlice {
	return &discoveryv1.EndpointSlice{Ports: []discoveryv1.EndpointPort{{Port: new(int32(8080))}}, Endpoints: []discoveryv1.Endpoint{{Addresses: []string{ip}}},
		ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: service, Labels: map[string]string{discoveryv1.LabelServiceName: service, discoveryv1.LabelManagedBy: wire.EndpointsManager}}}
}

func keyPair(t *testing.T) *corev1.Secret { return keyPairFrom(t, time.Now()) }

// keyPairFrom returns a certificate that is valid for a year.
func keyPairFrom(t *testing.T, start time.Time) *corev1.Secret {
	public, private, errKey := ed25519.GenerateKey(rand.Reader)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: start, NotAfter: start.AddDate(1, 0, 0)}
	der, errCertificate := x509.CreateCertificate(rand.Reader, template, template, public, private)
	key, errEncode := x509.MarshalPKCS8PrivateKey(private)
	if err := errors.Join(errKey, errCertificate, errEncode); err != nil {
		t.Fatal(err)
	}
	return &corev1.Secret{Data: map[string][]byte{
		corev1.TLSCertKey:       pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		corev1.TLSPrivateKeyKey: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
	}}
}

// want checks the certificates and endpoints of each table; "" stands for no table.
func (w *world) want(when string, tables []*routetable.Table, want string) {
	w.t.Helper()
	if (len(tables) == 0) != (want == "") {
		w.t.Fatalf("%s: %d tables, want %q", when, len(tables), want)
	}
	for _, table := range tables {
		var parts []string
		for key := range table.Certificates.Keys() {
			parts = append(parts, key)
		}
		for _, e := range table.Backends.Get("a/web:80").Endpoints {
			parts = append(parts, e.Address.String())
		}
		if len(table.Listeners) == 0 {
			parts = append(parts, "stop")
		}
		if got := strings.Join(parts, " "); got != want {
			w.t.Errorf("%s: a table has %q, want %q", when, got, want)
		}
	}
}

func TestOnlyAnIngressNodeWatches(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.want("before the Node is known", w.step(func() {}), "")
		if _, known := w.syncer.Condition(); known {
			t.Error("the condition is known before the Node")
		}
		w.want("without a mark", w.mark(""), "stop")
		if c, known := w.syncer.Condition(); c != nil || !known || len(w.watching()) > 0 {
			t.Errorf("the condition is %v, and the watches are %v", c, w.watching())
		}
		w.want("with the mark", w.mark(wire.IngressOnly), "a/first 10.42.0.1:8080")
		w.step(func() {
			w.ports = []proxysync.Port{{Port: 80}, {Port: 443, Err: errors.New("in use"), InUse: true}, {Port: 8000, Frozen: true}}
			w.failing["grant"] = apierrors.NewNotFound(schema.GroupResource{}, "")
		})
		if c, _ := w.syncer.Condition(); c.Status != corev1.ConditionFalse || c.Message != "port 80: served; port 443: in use; port 8000: frozen" || slices.Contains(w.watching(), "gateway") {
			t.Errorf("the condition is %v, and the watches are %v", c, w.watching())
		}
		w.want("with Gateway API but no ReferenceGrants", w.mark(wire.IngressWithGateways), "a/first 10.42.0.1:8080")
		w.want("after the mark is gone", w.mark(""), "stop")
		if len(w.watching()) > 0 {
			t.Errorf("the watches %v stay", w.watching())
		}
	})
}

func TestTheProxyGetsNoIncompleteTable(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		down := errors.New("down")
		w.step(func() { w.failing["slice"], w.failing["secret first"] = down, down })
		w.want("without endpoints", w.mark(wire.IngressOnly), "")
		w.step(func() { delete(w.failing, "slice") })
		time.Sleep(10 * time.Minute)
		w.want("without the Secret", w.step(func() {}), "")
		w.locked(func() { delete(w.failing, "secret first") })
		time.Sleep(5 * time.Second)
		w.want("with both", w.step(func() {}), "a/first 10.42.0.1:8080")

		w.want("before the next Secret is granted", w.put("ingress", webIngress("second")), "")
		w.want("meanwhile", w.put("slice", slice("web", "10.42.0.2")), "a/first 10.42.0.2:8080")
		w.want("after the grant", w.put("record", grants("second")), "a/second 10.42.0.2:8080")
		if slices.Contains(w.watching(), "secret first") {
			t.Error("a Secret that is not in use is still watched")
		}
		w.put("ingress", webIngress("never granted"))
		time.Sleep(secretTimeout)
		w.want("after the timeout", w.step(func() {}), "10.42.0.2:8080")
	})
}

func TestOnlyChangesThatMatterMakeATable(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.mark(wire.IngressOnly)
		published := webIngress("first")
		published.ResourceVersion, published.Status.LoadBalancer.Ingress = "7", []networkingv1.IngressLoadBalancerIngress{{IP: "192.0.2.1"}}
		w.want("after a status", w.put("ingress", published), "")
		w.want("after the endpoints of another Service", w.put("slice", slice("other", "10.42.0.9")), "")
		w.want("after another Service", w.put("service", &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "other"}}), "")
		renewed := keyPair(t)
		key := renewed.Data[corev1.TLSPrivateKeyKey]
		if tables := w.put("secret first", renewed); len(tables) != 1 || !slices.Equal(tables[0].Certificates.Get("a/first").Key, key) {
			t.Errorf("after a renewal the tables are %v", tables)
		}
	})
}

func TestABrokenSecretNeverLeavesATableWithoutCertificate(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		name := ingress.LastGoodName(ingress.Name{Namespace: "a", Name: "first"})
		wantKey := func(when string, tables []*routetable.Table, key []byte) {
			t.Helper()
			w.want(when, tables, name.String()+" 10.42.0.1:8080")
			if !slices.Equal(tables[len(tables)-1].Certificates.Get(name.String()).Key, key) {
				t.Errorf("%s: the table has another key", when)
			}
		}
		first := w.mark(wire.IngressOnly)[0].Certificates.Get("a/first")
		w.want("while the leader may still react", w.put("secret first", &corev1.Secret{}), "")
		time.Sleep(secretTimeout)
		wantKey("without the leader", w.step(func() {}), first.Key)

		copied, record := keyPair(t), grants(name.Name)
		record.Namespace, record.Name = wire.IngressNamespace, wire.IngressGrantsName(name.Namespace)
		w.put("secret "+name.Name, copied)
		wantKey("with the leader's copy", w.put("record", record), copied.Data[corev1.TLSPrivateKeyKey])
		record.Data = nil
		w.want("if the grant ends before the correction arrives", w.put("record", record), "")
		time.Sleep(secretTimeout)
		wantKey("if the correction is late", w.step(func() {}), copied.Data[corev1.TLSPrivateKeyKey])
		w.want("after the correction", w.put("secret first", keyPair(t)), "a/first 10.42.0.1:8080")
		if slices.Contains(w.watching(), "secret "+name.Name) {
			t.Error("the copy is still watched")
		}
	})
}

// A machine without an RTC starts in the past, when the earlier certificate was valid and the present one was not.
func TestTheClusterTimeChoosesTheCertificate(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.behind = 2 * 365 * 24 * time.Hour
		w.mark(wire.IngressOnly)
		name := ingress.LastGoodName(ingress.Name{Namespace: "a", Name: "first"})
		record := grants(name.Name)
		record.Namespace = wire.IngressNamespace
		record.Name = wire.IngressGrantsName(name.Namespace)
		w.put("secret "+name.Name, keyPair(t))
		w.put("record", record)
		time.Sleep(secretTimeout)
		w.step(func() {})

		renewed := keyPairFrom(t, time.Now().Add(w.behind))
		w.want("after the renewal", w.put("secret first", renewed), "a/first 10.42.0.1:8080")
	})
}

func TestPasswordsEndWhenTheirSecretIsNoLongerReadable(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		protected := webIngress("")
		protected.Annotations = map[string]string{"nginx.ingress.kubernetes.io/auth-type": "basic", "nginx.ingress.kubernetes.io/auth-secret": "first"}
		w.put("ingress", protected)
		w.put("secret first", &corev1.Secret{Data: map[string][]byte{"auth": []byte("alice:{SHA}y7CtESbycYYqFv/wvULUYzzl84U=")}})
		if tables := w.mark(wire.IngressOnly); len(tables) != 1 || len(tables[0].Passwords.Get("a/first")) != 1 {
			t.Fatalf("the tables are %v, want one with a user", tables)
		}
		w.locked(func() { // as after its last user was removed
			forbidden := apierrors.NewForbidden(schema.GroupResource{}, "first", errors.New("it has no users"))
			w.failing["secret first"] = forbidden
			w.watches["secret first"].Error(&forbidden.ErrStatus)
		})
		time.Sleep(5 * time.Second)
		if tables := w.step(func() {}); len(tables) != 1 || len(tables[0].Passwords.Get("a/first")) != 0 {
			t.Errorf("the tables are %v, want one without users", tables)
		}
	})
}
