package volumes

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	httpRouteResource = "httproutes.gateway.networking.k8s.io"
	gatewayResource   = "gateways.gateway.networking.k8s.io"
)

// route leads from a host and a path to a Service.
type route struct {
	via, host, path string
	service         types.NamespacedName
	// isPublished says that its status has the endpoint's address.
	isPublished bool
}

// routeOf returns the Ingress rule or HTTPRoute that a proxy would choose, or the zero value.
func (w *world) routeOf(e endpoint, isOwn bool) (best route, _ error) {
	ingresses, err := resource.List[*networkingv1.Ingress](w.decoder, w.view, "ingresses.networking.k8s.io", "")
	if err != nil {
		return best, err
	}
	var routes []route
	for _, ingress := range ingresses {
		isPublished := slices.ContainsFunc(ingress.Status.LoadBalancer.Ingress, func(a networkingv1.IngressLoadBalancerIngress) bool {
			return e.isAt(a.IP)
		})
		isOwn = isOwn || isPublished
		routes = append(routes, routesOfIngress(ingress, isPublished)...)
	}
	if !isOwn {
		return best, nil
	}
	gatewayRoutes, err := w.gatewayRoutes(e)
	rank := func(r route) []int { return []int{len(strings.TrimPrefix(r.host, "*")), len(r.path)} }
	for _, r := range slices.Concat(routes, gatewayRoutes) {
		if e.hasHost(r.host) && e.hasPath(r.path) && (best.via == "" || slices.Compare(rank(r), rank(best)) > 0) {
			best = r
		}
	}
	return best, err
}

// routesOfIngress gives the default backend an empty path, so that each rule goes before it.
func routesOfIngress(ingress *networkingv1.Ingress, isPublished bool) (routes []route) {
	add := func(host, path string, backend *networkingv1.IngressBackend) {
		if backend != nil && backend.Service != nil {
			routes = append(routes, route{
				via: "ingress " + ingress.Namespace + "/" + ingress.Name, host: host, path: path, isPublished: isPublished,
				service: types.NamespacedName{Namespace: ingress.Namespace, Name: backend.Service.Name},
			})
		}
	}
	namesHost := false
	for _, rule := range ingress.Spec.Rules {
		if rule.Host != "" {
			namesHost = true
			add(rule.Host, "", ingress.Spec.DefaultBackend)
		}
		if rule.HTTP == nil {
			continue
		}
		for _, path := range rule.HTTP.Paths {
			add(rule.Host, path.Path, &path.Backend)
		}
	}
	if !namesHost {
		add("", "", ingress.Spec.DefaultBackend)
	}
	return routes
}

type httpRoute struct {
	Spec struct {
		ParentRefs []struct{ Namespace, Name, SectionName string }
		Hostnames  []string
		Rules      []struct {
			Matches     []struct{ Path struct{ Value string } }
			BackendRefs []struct{ Namespace, Name string }
		}
	}
}

type gateway struct {
	Spec struct {
		Listeners []struct {
			Name, Hostname string
			Port           int32
		}
	}
	Status struct{ Addresses []struct{ Value string } }
}

// decodeInto reads a custom resource into the few fields that are needed.
func (w *world) decodeInto(o *fsm.Object, into any) error {
	decoded, err := w.decoder.Decode(o)
	if err != nil {
		return err
	}
	text, err := json.Marshal(decoded)
	return cmp.Or(err, json.Unmarshal(text, into))
}

// gatewayRoutes gives a route without host names those of its listeners.
func (w *world) gatewayRoutes(e endpoint) (routes []route, _ error) {
	for o := range w.view.List(httpRouteResource, "") {
		var r httpRoute
		if err := w.decodeInto(o, &r); err != nil {
			return nil, err
		}
		listening, err := w.listenerHosts(e, o.Key.Namespace, r)
		if err != nil {
			return nil, err
		}
		hosts := r.Spec.Hostnames
		if len(hosts) == 0 {
			hosts = listening
		}
		for _, rule := range r.Spec.Rules {
			if len(rule.BackendRefs) == 0 {
				continue
			}
			backend := rule.BackendRefs[0]
			service := types.NamespacedName{Namespace: cmp.Or(backend.Namespace, o.Key.Namespace), Name: backend.Name}
			via := "httproute " + o.Key.Namespace + "/" + o.Key.Name
			for _, host := range hosts {
				for _, match := range rule.Matches { // the API gives each rule at least one
					routes = append(routes, route{via: via, host: host, path: match.Path.Value, service: service, isPublished: len(listening) > 0})
				}
			}
		}
	}
	return routes, nil
}

// listenerHosts returns the host names of a route's listeners that get the endpoint's requests.
func (w *world) listenerHosts(e endpoint, namespace string, r httpRoute) (hosts []string, _ error) {
	for _, parent := range r.Spec.ParentRefs {
		o := w.view.Get(fsm.Key{Resource: gatewayResource, Namespace: cmp.Or(parent.Namespace, namespace), Name: parent.Name})
		if o == nil {
			continue
		}
		var g gateway
		if err := w.decodeInto(o, &g); err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(g.Status.Addresses, func(a struct{ Value string }) bool { return e.isAt(a.Value) }) {
			continue
		}
		for _, listener := range g.Spec.Listeners {
			isParent := parent.SectionName == "" || parent.SectionName == listener.Name
			if isParent && listener.Port == e.port && e.hasHost(listener.Hostname) {
				hosts = append(hosts, listener.Hostname)
			}
		}
	}
	return hosts, nil
}
