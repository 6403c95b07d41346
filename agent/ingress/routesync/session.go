package routesync

import (
	"context"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/api/ingress"
)

const (
	// secretTimeout is how long new routes wait for the Secrets that they name. Meanwhile the
	// previous routes are served, so a host that moves to another Secret never lacks a certificate.
	secretTimeout = time.Second
	// idleWait is how long the loop sleeps if only a change can give it work.
	idleWait = time.Hour
	// maxPause limits the pause after an update, in which further changes collect.
	maxPause = 20 * time.Millisecond
)

// session is the watches and the table while the node has one mark.
type session struct {
	cfg   Config
	group *loop.Group
	kick  chan struct{}
	// lists has a slot for each Secret that may be read at the same time.
	lists         chan struct{}
	secretWatches sync.WaitGroup

	mu              sync.Mutex
	unlisted        map[string]bool
	classes         collection[*networkingv1.IngressClass, networkingv1.IngressClass]
	ingresses       collection[*networkingv1.Ingress, networkingv1.Ingress]
	gatewayClasses  collection[*gatewayv1.GatewayClass, gatewayv1.GatewayClass]
	gateways        collection[*gatewayv1.Gateway, gatewayv1.Gateway]
	httpRoutes      collection[*apiclient.HTTPRoute, apiclient.HTTPRoute]
	referenceGrants collection[*gatewayv1.ReferenceGrant, gatewayv1.ReferenceGrant]
	records         collection[*corev1.ConfigMap, corev1.ConfigMap]
	namespaces      collection[*corev1.Namespace, map[string]string]
	services        collection[*corev1.Service, corev1.Service]
	slices          collection[*discoveryv1.EndpointSlice, ingress.Slice]
	slicesOf        map[ingress.Name][]*ingress.Slice // by Service
	secrets         map[ingress.Name]*secret
	// pendingSecrets has at least those that are awaited, have no watch, or are newer than the served routes.
	// An update visits only these.
	pendingSecrets map[ingress.Name]*secret

	tracker   ingress.Tracker
	endpoints ingress.EndpointTracker
	// built is the latest result, and served the one in the proxy. They differ while Secrets are
	// awaited, which began at waitingSince.
	built, served                   *ingress.Result
	waitingSince                    time.Time
	routesChanged, endpointsChanged bool
}

func newSession(cfg Config, g *loop.Group) *session {
	return &session{cfg: cfg, group: g, kick: make(chan struct{}, 1), lists: make(chan struct{}, 16), unlisted: map[string]bool{},
		slicesOf: map[ingress.Name][]*ingress.Slice{}, secrets: map[ingress.Name]*secret{}, pendingSecrets: map[ingress.Name]*secret{},
		routesChanged: true}
}

// update makes a change with the lock held, and wakes the loop if the table may differ.
func (s *session) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	if s.routesChanged || s.endpointsChanged {
		loop.Kick(s.kick)
	}
}

// trim drops the metadata that no route depends on, or that changes with the status.
func trim(m *metav1.ObjectMeta) {
	delete(m.Annotations, corev1.LastAppliedConfigAnnotation)
	*m = metav1.ObjectMeta{Namespace: m.Namespace, Name: m.Name, CreationTimestamp: m.CreationTimestamp, Labels: m.Labels, Annotations: m.Annotations}
}

// routeKind returns a collection in which each change updates the table. strip removes the status.
func routeKind[T any, O interface {
	*T
	metav1.Object
}](s *session, strip func(O) (*metav1.TypeMeta, *metav1.ObjectMeta)) collection[O, T] {
	return collection[O, T]{
		keepsList: true,
		reduce: func(o O) *T {
			kind, m := strip(o)
			*kind = metav1.TypeMeta{}
			trim(m)
			return o
		},
		changed: func(_ ingress.Name, _, _ *T) { s.routesChanged = true },
	}
}

type (
	typeMeta   = metav1.TypeMeta
	objectMeta = metav1.ObjectMeta
)

func (s *session) start(withGateways bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	sources := s.cfg.Client.RouteSources()
	s.classes = routeKind(s, func(o *networkingv1.IngressClass) (*typeMeta, *objectMeta) { return &o.TypeMeta, &o.ObjectMeta })
	s.classes.follow(s, "IngressClass watch", sources.IngressClasses)
	s.ingresses = routeKind(s, func(o *networkingv1.Ingress) (*typeMeta, *objectMeta) {
		o.Status = networkingv1.IngressStatus{}
		return &o.TypeMeta, &o.ObjectMeta
	})
	s.ingresses.follow(s, "Ingress watch", sources.Ingresses)
	s.records = routeKind(s, func(o *corev1.ConfigMap) (*typeMeta, *objectMeta) {
		if _, ok := ingress.GrantsNamespace(o); ok {
			delete(o.Data, ingress.GrantedIngresses) // only the leader needs it
		}
		return &o.TypeMeta, &o.ObjectMeta
	})
	s.records.changed = s.recordChanged
	s.records.follow(s, "ingress record watch", sources.Records)
	s.services.reduce, s.services.changed = reduceService, s.serviceChanged
	s.services.follow(s, "backend watch", sources.Services)
	s.slices.reduce, s.slices.changed = ingress.ReduceSlice, s.sliceChanged
	s.slices.follow(s, "backend endpoint watch", sources.EndpointSlices)
	if withGateways {
		s.followGatewayAPI()
	}
	s.group.Go("routes", s.run)
}

func (s *session) followGatewayAPI() {
	sources := s.cfg.Client.RouteSources()
	s.gatewayClasses = routeKind(s, func(o *gatewayv1.GatewayClass) (*typeMeta, *objectMeta) {
		o.Status = gatewayv1.GatewayClassStatus{}
		return &o.TypeMeta, &o.ObjectMeta
	})
	s.gatewayClasses.follow(s, "GatewayClass watch", sources.GatewayClasses)
	s.gateways = routeKind(s, func(o *gatewayv1.Gateway) (*typeMeta, *objectMeta) {
		o.Status = gatewayv1.GatewayStatus{}
		return &o.TypeMeta, &o.ObjectMeta
	})
	s.gateways.follow(s, "Gateway watch", sources.Gateways)
	s.httpRoutes = routeKind(s, func(o *apiclient.HTTPRoute) (*typeMeta, *objectMeta) {
		o.Status = gatewayv1.HTTPRouteStatus{}
		return &o.TypeMeta, &o.ObjectMeta
	})
	s.httpRoutes.follow(s, "HTTPRoute watch", sources.HTTPRoutes)
	s.referenceGrants = routeKind(s, func(o *gatewayv1.ReferenceGrant) (*typeMeta, *objectMeta) { return &o.TypeMeta, &o.ObjectMeta })
	s.referenceGrants.optional = true
	s.referenceGrants.follow(s, "ReferenceGrant watch", sources.ReferenceGrants)
	s.namespaces.reduce = func(o *corev1.Namespace) *map[string]string { return new(o.Labels) }
	s.namespaces.changed = func(name ingress.Name, _, _ *map[string]string) { s.inputChanged(ingress.SourceNamespace, name) }
	s.namespaces.follow(s, "namespace watch", sources.Namespaces)
}

func reduceService(o *corev1.Service) *corev1.Service {
	trim(&o.ObjectMeta)
	return &corev1.Service{ObjectMeta: metav1.ObjectMeta{Annotations: o.Annotations}, Spec: corev1.ServiceSpec{Type: o.Spec.Type, Ports: o.Spec.Ports}}
}

func (s *session) serviceChanged(name ingress.Name, _, _ *corev1.Service) {
	if s.built != nil && s.built.Services.Has(name) {
		s.inputChanged(ingress.SourceService, name)
	}
}

// inputChanged notes a new result of one of the functions in input.
func (s *session) inputChanged(source ingress.Source, name ingress.Name) {
	s.tracker.Changed(source, name)
	s.routesChanged = true
}

func (s *session) sliceChanged(_ ingress.Name, old, now *ingress.Slice) {
	if old != nil {
		if s.slicesOf[old.Service] = slices.DeleteFunc(s.slicesOf[old.Service], func(o *ingress.Slice) bool { return o == old }); len(s.slicesOf[old.Service]) == 0 {
			delete(s.slicesOf, old.Service)
		}
	}
	if now != nil {
		s.slicesOf[now.Service] = append(s.slicesOf[now.Service], now)
	}
	for _, slice := range []*ingress.Slice{old, now} {
		if slice != nil && s.served != nil && s.served.Services.Has(slice.Service) {
			s.endpoints.Changed(slice.Service)
			s.endpointsChanged = true
		}
	}
}

func (s *session) run(ctx context.Context) {
	defer s.secretWatches.Wait()
	for ctx.Err() == nil {
		began, wait := time.Now(), idleWait
		loop.Guard(s.cfg.Logger, "routes", func() { wait = s.sync(ctx, began) })
		loop.Sleep(ctx, min(time.Since(began), maxPause))
		loop.SleepOrKick(ctx, wait, s.kick)
	}
}

// sync hands the proxy a new table if one is due. It returns the longest time until the next call.
func (s *session) sync(ctx context.Context, now time.Time) (wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if wait = idleWait; len(s.unlisted) > 0 {
		return wait
	}
	if s.routesChanged {
		s.routesChanged = false
		s.built = s.tracker.Update(s.input())
		s.watchSecrets(ctx)
	}
	if s.built != s.served {
		if left := s.secretWait(now); left > 0 {
			wait = left
		} else {
			s.dropSecrets()
			s.served, s.endpointsChanged, s.waitingSince = s.built, true, time.Time{}
		}
	}
	if s.endpointsChanged && s.served != nil {
		s.endpointsChanged = false
		s.cfg.Proxy.Set(s.endpoints.Update(s.served, func(service ingress.Name) []*ingress.Slice { return s.slicesOf[service] }))
	}
	return wait
}

func (s *session) input() *ingress.Input {
	routes := make([]*gatewayv1.HTTPRoute, len(s.httpRoutes.list))
	for i, route := range s.httpRoutes.list {
		routes[i] = &route.HTTPRoute
	}
	return &ingress.Input{
		IngressClasses: s.classes.list, Ingresses: s.ingresses.list, Records: s.records.list,
		GatewayClasses: s.gatewayClasses.list, Gateways: s.gateways.list, HTTPRoutes: routes, ReferenceGrants: s.referenceGrants.list,
		Service: func(name ingress.Name) *corev1.Service { return s.services.items[name] },
		KeyPair: s.keyPair, LastGood: s.lastGood, Now: s.cfg.Now(),
		SessionIdleTimeout: func(route ingress.Name, rule int) gatewayv1.Duration {
			return s.httpRoutes.items[route].IdleTimeouts[rule]
		},
		NamespaceLabels: func(name string) map[string]string {
			if labels := s.namespaces.items[ingress.Name{Name: name}]; labels != nil {
				return *labels
			}
			return nil
		},
	}
}
