package issuer

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
	"github.com/shepherd-project/shepherd/fsm"
)

// cluster runs the controller as a leader does, against a real state machine.
type cluster struct {
	*plantest.Cluster
	run        func(context.Context, task.Task) task.Result
	clusterCAs string
	replacedCA atomic.Pointer[string]
	// proposing, if set, is called before and after each command.
	proposing func()
	wake      chan struct{}

	mu   sync.Mutex
	kill context.CancelFunc // of the present leader
}

func newCluster(t *testing.T, run func(context.Context, task.Task) task.Result) *cluster {
	c := &cluster{Cluster: plantest.NewCluster(t, 1), run: run, wake: make(chan struct{}, 1)}
	c.Config.NamespacePeriod = time.Hour // only kicks and deadlines drive the tests
	for _, name := range []string{"default", "other", system} {
		plantest.Create(c.Cluster, plantest.Namespace(name))
	}
	plantest.Create(c.Cluster, &networkingv1.IngressClass{ObjectMeta: metav1.ObjectMeta{Name: wire.IngressClass}, Spec: networkingv1.IngressClassSpec{Controller: wire.IngressController}})
	node := plantest.Create(c.Cluster, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "a", Annotations: map[string]string{wire.AnnotationIngressNode: wire.IngressOnly}}})
	plantest.Edit(c.Cluster, node, func(n *corev1.Node) {
		n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "127.0.0.1"}}
	})
	return c
}

// start runs one leader after another until the test ends.
func (c *cluster) start() {
	ctx, cancel := context.WithCancel(context.Background())
	var leaders sync.WaitGroup
	leaders.Go(func() {
		for ctx.Err() == nil {
			c.lead(ctx)
		}
	})
	c.T.Cleanup(func() { cancel(); leaders.Wait() })
}

func (c *cluster) killLeader() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kill()
}

func (c *cluster) kick() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *cluster) lead(ctx context.Context) {
	ctx, kill := context.WithCancel(ctx)
	defer kill()
	c.mu.Lock()
	c.kill = kill
	c.mu.Unlock()
	c.Mu.Lock()
	env := c.Env()
	c.Mu.Unlock()
	env.Now = func() time.Time { return time.Now().Add(c.Store.View().Steps().Offset) }
	env.Propose = func(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
		if c.proposing != nil {
			c.proposing()
			defer c.proposing()
		}
		if ctx.Err() != nil {
			return fsm.Result{}, ctx.Err()
		}
		return c.Propose(ctx, cmd)
	}
	t := &term{clusterCAs: func() string { return c.clusterCAs }, replacedCA: func(*fsm.View) string { return *cmp.Or(c.replacedCA.Load(), new("")) }}
	r := runner.New(env, newController(env.Config, t, c.run))
	var background sync.WaitGroup
	defer background.Wait()
	background.Go(func() { r.Background(ctx, c.kick) })
	for ctx.Err() == nil {
		out, err := r.Reconcile(ctx)
		if err != nil && !errors.Is(err, runner.ErrLeadershipLost) {
			c.T.Error(err)
		}
		if out.Changes == 0 {
			select {
			case <-ctx.Done():
			case <-c.wake:
			case <-time.After(max(plan.Sooner(out.After, r.Period), plan.MinWait)):
			}
		}
	}
}

func get[T plan.Object](c *cluster, resource, namespace, name string) T {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return plan.Lookup[T](c.World(), resource, namespace, name)
}

// editConfig changes or creates a ConfigMap in kube-system.
func (c *cluster) editConfig(name string, labels map[string]string, edit func(map[string]string)) {
	defer c.kick()
	if old := get[*corev1.ConfigMap](c, res.ConfigMaps, system, name); old != nil {
		plantest.Edit(c.Cluster, old, func(m *corev1.ConfigMap) { edit(m.Data) })
		return
	}
	created := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: system, Name: name, Labels: labels}, Data: map[string]string{}}
	edit(created.Data)
	plantest.Create(c.Cluster, created)
}

func (c *cluster) set(key, value string) {
	c.editConfig(wire.ACMEConfigMap, nil, func(data map[string]string) { data[key] = value })
}

func (c *cluster) accept(directory string) {
	c.set(wire.ACMEDirectory, directory)
	c.set(wire.ACMEAcceptedTerms, directory)
}

func (c *cluster) grant(namespace string, hosts ...string) {
	c.editConfig(wire.IngressGrantsName(namespace), map[string]string{wire.LabelIngress: wire.IngressGrants}, func(data map[string]string) {
		data[wire.GrantedHosts] += strings.Join(hosts, "\n") + "\n"
	})
}

func site(namespace, name, issuer string, hosts ...string) *networkingv1.Ingress {
	return &networkingv1.Ingress{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, Annotations: map[string]string{wire.AnnotationIssuer: issuer}},
		Spec:       networkingv1.IngressSpec{IngressClassName: new(wire.IngressClass), TLS: []networkingv1.IngressTLS{{Hosts: hosts, SecretName: name}}},
	}
}

// publish creates an Ingress whose hosts belong to its namespace.
func (c *cluster) publish(in *networkingv1.Ingress) *networkingv1.Ingress {
	defer c.kick()
	c.grant(in.Namespace, in.Spec.TLS[0].Hosts...)
	return plantest.Create(c.Cluster, in)
}

func (c *cluster) secret(name string) *corev1.Secret {
	return get[*corev1.Secret](c, res.Secrets, "default", name)
}

// leaf returns the certificate in a Secret of the namespace default, or nil.
func (c *cluster) leaf(name string) *x509.Certificate {
	s := c.secret(name)
	if s == nil {
		return nil
	}
	pair, err := tls.X509KeyPair(s.Data[corev1.TLSCertKey], s.Data[corev1.TLSPrivateKeyKey])
	if err != nil {
		c.T.Fatal(err)
	}
	return pair.Leaf
}

func (c *cluster) status(name string) (status wire.CertificateStatus) {
	if s := get[*corev1.Secret](c, res.Secrets, system, (&request{namespace: "default", secret: name}).recordName()); s != nil {
		if err := json.Unmarshal(s.Data[wire.CertificateStatusKey], &status); err != nil {
			c.T.Fatal(err)
		}
	}
	return status
}

// await waits until the state satisfies a condition.
func (c *cluster) await(what string, done func() bool) {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	for {
		cursor, err := c.Store.Cursor(c.Store.View().Revision())
		if done() {
			return
		}
		if err == nil {
			err = cursor.Wait(ctx)
		}
		if err != nil {
			c.T.Fatalf("waiting for %s: %v; status %+v", what, err, c.status("web"))
		}
	}
}

// wantEvent requires an event with a reason and a part of its message.
func (c *cluster) wantEvent(reason, text string) {
	c.T.Helper()
	if got := strings.Join(c.Events(reason), "\n"); !strings.Contains(got, text) || got == "" {
		c.T.Errorf("events %s: got %q, want %q; others: %v", reason, got, text, c.EventReasons())
	}
}

func (c *cluster) deleteSecret() {
	plantest.Remove(c.Cluster, c.secret("web"))
	c.kick()
}
