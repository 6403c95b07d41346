package ingress

import (
	"encoding/json"
	"fmt"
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

// cache keeps what is derived from stored objects from one pass to the next.
type cache struct{ previous, current map[*fsm.Object]any }

func cached[T any](c *cache, stored *fsm.Object, derive func() T) T {
	value, ok := c.current[stored]
	if !ok {
		if value, ok = c.previous[stored]; !ok {
			value = derive()
		}
		if c.current == nil {
			c.current = map[*fsm.Object]any{}
		}
		c.current[stored] = value
	}
	return value.(T)
}

// sweep drops what the pass has not asked for.
func (c *cache) sweep() { c.previous, c.current = c.current, nil }

func (p *pass) readInput(c *cache) *routes.Input {
	keyPair := func(n routes.Name) routes.KeyPair {
		stored := p.View.Get(fsm.Key{Resource: res.Secrets, Namespace: n.Namespace, Name: n.Name})
		return cached(c, stored, func() routes.KeyPair {
			secret, _ := plan.Decode[*corev1.Secret](p.World, stored)
			return routes.ParseSecret(secret)
		})
	}
	in := &routes.Input{
		IngressClasses:  plan.DecodeAll[*networkingv1.IngressClass](p.World, p.View.List(res.IngressClasses, "")),
		GatewayClasses:  readCustom[gatewayv1.GatewayClass](p, c, gatewayClasses),
		Gateways:        readCustom[gatewayv1.Gateway](p, c, gateways),
		HTTPRoutes:      readCustom[gatewayv1.HTTPRoute](p, c, httpRoutes),
		ReferenceGrants: readCustom[gatewayv1.ReferenceGrant](p, c, referenceGrants),
		Service: func(n routes.Name) *corev1.Service {
			return plan.Lookup[*corev1.Service](p.World, res.Services, n.Namespace, n.Name)
		},
		KeyPair: keyPair,
		LastGood: func(n routes.Name) routes.KeyPair {
			name := routes.LastGoodName(n)
			if copied := p.copies[name.Name]; copied == nil || p.isOrphan(copied) {
				return routes.ParseSecret(nil)
			}
			return keyPair(name)
		},
		Now:           p.Now,
		NamespaceGone: func(name string) bool { return p.namespaceUID(name) == "" },
		NamespaceLabels: func(name string) map[string]string {
			if ns := plan.Lookup[*corev1.Namespace](p.World, res.Namespaces, "", name); ns != nil {
				return ns.Labels
			}
			return nil
		},
	}
	p.otherRoutes = map[string][]*routes.OtherRoute{}
	for _, name := range otherRouteResources() {
		p.otherRoutes[name] = readCustom[routes.OtherRoute](p, c, name)
		in.OtherRoutes = append(in.OtherRoutes, p.otherRoutes[name]...)
	}
	for stored := range p.View.List(res.Ingresses, "") {
		if i := cached(c, stored, func() *networkingv1.Ingress {
			i, _ := plan.Decode[*networkingv1.Ingress](p.World, stored)
			return i
		}); i != nil {
			in.Ingresses = append(in.Ingresses, i)
		}
	}
	for stored := range p.View.List(res.ConfigMaps, wire.IngressNamespace) {
		if isRecord(stored.Key) {
			in.Records = append(in.Records, plan.DecodeAll[*corev1.ConfigMap](p.World, slices.Values([]*fsm.Object{stored}))...)
		}
	}
	return in
}

// readCustom returns the typed forms of custom objects. All versions of Gateway API's kinds have the
// same fields. An object that does not fit its type is reported and left out.
func readCustom[T any, P interface {
	*T
	metav1.Object
}](p *pass, c *cache, groupResource string) (all []P) {
	type parsed struct {
		obj P
		err error
	}
	for stored := range p.View.List(groupResource, "") {
		one := cached(c, stored, func() parsed {
			obj := P(new(T))
			custom, err := resource.Decode(stored)
			var text []byte
			if err == nil {
				text, err = json.Marshal(custom)
			}
			if err == nil {
				err = json.Unmarshal(text, obj)
			}
			obj.SetManagedFields(nil)
			return parsed{obj, err}
		})
		if one.err != nil {
			p.plan.AddProblem(fmt.Errorf("%s: %w", stored.Key, one.err))
		} else {
			all = append(all, one.obj)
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
