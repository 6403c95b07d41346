package ingress

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	routes "github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// cache keeps what is derived from stored objects from one pass to the next. It compares views, and needs no events.
type cache struct {
	tracker  routes.Tracker
	lookups  resource.Lookups
	keyPairs map[routes.Name]routes.KeyPair

	ingressClasses  resource.Mirror[*networkingv1.IngressClass]
	ingresses       resource.Mirror[*networkingv1.Ingress]
	records         resource.Mirror[*corev1.ConfigMap]
	gatewayClasses  resource.Mirror[*custom[gatewayv1.GatewayClass]]
	gateways        resource.Mirror[*custom[gatewayv1.Gateway]]
	httpRoutes      resource.Mirror[*custom[gatewayv1.HTTPRoute]]
	referenceGrants resource.Mirror[*custom[gatewayv1.ReferenceGrant]]
	otherRoutes     map[string]*resource.Mirror[*custom[routes.OtherRoute]] // by resource
	// handWritten has the Service of each EndpointSlice that is, and otherwise the zero value.
	handWritten resource.Mirror[routes.Name]

	storedCopies resource.Mirror[*corev1.Secret]
	copies       map[string]*corev1.Secret // of last good certificates, by name
	// copiesSettledFor is a result whose copies were all up to date and in use. It is nil once a Secret or a namespace changes.
	copiesSettledFor *routes.Result
}

func newCache() *cache {
	c := &cache{tracker: routes.Tracker{WithoutHosts: true}, keyPairs: map[routes.Name]routes.KeyPair{},
		otherRoutes: map[string]*resource.Mirror[*custom[routes.OtherRoute]]{}}
	for _, name := range otherRouteResources() {
		c.otherRoutes[name] = &resource.Mirror[*custom[routes.OtherRoute]]{}
	}
	return c
}

// custom is one version of a custom object in its typed form, or why it has none.
type custom[T any] struct {
	object *T
	err    error
	// settledFor is the report that the status of an HTTPRoute was found to show.
	settledFor *routes.RouteReport
}

// build returns the result for the world of the pass.
func (p *pass) build() *routes.Result {
	for _, key := range p.lookups.Changes(p.View) {
		name := routes.Name{Namespace: key.Namespace, Name: key.Name}
		switch key.Resource {
		case res.Services:
			p.tracker.Changed(routes.SourceService, name)
		case res.Secrets:
			p.tracker.Changed(routes.SourceSecret, name)
			delete(p.keyPairs, name)
			p.copiesSettledFor = nil
		case res.Namespaces:
			p.tracker.Changed(routes.SourceNamespace, name)
			p.copiesSettledFor = nil
		}
	}
	p.readCopies()
	p.input = p.readInput()
	result := p.tracker.Update(p.input)
	if len(p.keyPairs) > 2*result.Secrets.Len() {
		maps.DeleteFunc(p.keyPairs, func(name routes.Name, _ routes.KeyPair) bool { return !result.Secrets.Has(name) })
	}
	return result
}

// lookup reads an object whose changes the next pass must know of.
func (p *pass) lookup(groupResource string, name routes.Name) *fsm.Object {
	return p.lookups.Get(p.View, fsm.Key{Resource: groupResource, Namespace: name.Namespace, Name: name.Name})
}

// decoder returns a function that yields nil for an object that is absent or unreadable. World.Err has the cause.
func decoder[T plan.Object](p *pass) func(*fsm.Object) T {
	return func(stored *fsm.Object) T {
		object, _ := plan.Decode[T](p.World, stored)
		return object
	}
}

func (p *pass) keyPair(name routes.Name) routes.KeyPair {
	pair, known := p.keyPairs[name]
	if !known {
		pair = routes.ParseSecret(decoder[*corev1.Secret](p)(p.lookup(res.Secrets, name)))
		p.keyPairs[name] = pair
	}
	return pair
}

func (p *pass) readInput() *routes.Input {
	p.ingressClasses.Sync(p.View.List(res.IngressClasses, ""), decoder[*networkingv1.IngressClass](p))
	p.ingresses.Sync(p.View.List(res.Ingresses, ""), decoder[*networkingv1.Ingress](p))
	p.records.Sync(p.View.List(res.ConfigMaps, wire.IngressNamespace), func(stored *fsm.Object) *corev1.ConfigMap {
		if !isRecord(stored.Key) {
			return nil
		}
		return decoder[*corev1.ConfigMap](p)(stored)
	})
	in := &routes.Input{
		IngressClasses:  withoutNil(p.ingressClasses.Values()),
		Ingresses:       withoutNil(p.ingresses.Values()),
		Records:         withoutNil(p.records.Values()),
		GatewayClasses:  readCustom(p, &p.gatewayClasses, gatewayClasses),
		Gateways:        readCustom(p, &p.gateways, gateways),
		HTTPRoutes:      readCustom(p, &p.httpRoutes, httpRoutes),
		ReferenceGrants: readCustom(p, &p.referenceGrants, referenceGrants),
		Service: func(n routes.Name) *corev1.Service {
			return decoder[*corev1.Service](p)(p.lookup(res.Services, n))
		},
		KeyPair: p.keyPair,
		LastGood: func(n routes.Name) routes.KeyPair {
			name := routes.LastGoodName(n)
			if copied := p.copies[name.Name]; copied == nil || p.isOrphan(copied) {
				return routes.ParseSecret(nil)
			}
			return p.keyPair(name)
		},
		Now:           p.Now,
		NamespaceGone: func(name string) bool { return p.namespaceUID(name) == "" },
		NamespaceLabels: func(name string) map[string]string {
			if ns := decoder[*corev1.Namespace](p)(p.lookup(res.Namespaces, routes.Name{Name: name})); ns != nil {
				return ns.Labels
			}
			return nil
		},
	}
	for _, name := range otherRouteResources() {
		in.OtherRoutes = append(in.OtherRoutes, readCustom(p, p.otherRoutes[name], name)...)
	}
	return in
}

func withoutNil[T any](all []*T) []*T {
	return slices.DeleteFunc(slices.Clone(all), func(item *T) bool { return item == nil })
}

// readCustom returns the typed forms of custom objects. All versions of Gateway API's kinds have the
// same fields. An object that does not fit its type is reported and left out.
func readCustom[T any, P interface {
	*T
	metav1.Object
}](p *pass, mirror *resource.Mirror[*custom[T]], groupResource string) []*T {
	mirror.Sync(p.View.List(groupResource, ""), func(stored *fsm.Object) *custom[T] {
		object := new(T)
		decoded, err := resource.Decode(stored)
		var text []byte
		if err == nil {
			text, err = json.Marshal(decoded)
		}
		if err == nil {
			err = routes.Unmarshal(text, object)
		}
		if err != nil {
			return &custom[T]{err: fmt.Errorf("%s: %w", stored.Key, err)}
		}
		P(object).SetManagedFields(nil)
		return &custom[T]{object: object}
	})
	all := make([]*T, 0, len(mirror.Values()))
	for _, one := range mirror.Values() {
		if one.err != nil {
			p.plan.AddProblem(one.err)
		} else {
			all = append(all, one.object)
		}
	}
	return all
}

// hasGatewayAPI reports whether ingress nodes can watch the kinds of Gateway API.
func (p *pass) hasGatewayAPI() bool {
	if p.View.Get(fsm.Key{Resource: res.CRDs, Name: gatewayClasses}) == nil {
		return false
	}
	kinds := p.Decoder.Kinds(p.View)
	return !slices.ContainsFunc([]string{gatewayClasses, gateways, httpRoutes}, func(name string) bool {
		d := kinds.Definition(name)
		return d == nil || d.Stored.Deleting || !slices.Contains(d.Kinds, d.Version(gatewayv1.GroupVersion.Version))
	})
}
