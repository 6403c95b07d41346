// Package site finds the sites that a cluster publishes, and requests them as a visitor does.
package site

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/rest"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// wildcardLabel stands in for the star of a wildcard host.
const wildcardLabel = "sheepctl-drill"

// Site is one published host name and port.
type Site struct {
	// URL is empty if there is none to request. Problem then says why.
	URL, Problem string
	// Source names the object that publishes it.
	Source string
	// Addresses are where that object says that it is served.
	Addresses []string
}

// List returns the sites of all Ingresses and HTTPRoutes, whichever controller serves them. What the
// user may not list comes as a Site with a Problem, beside the sites of the user's own namespace.
func List(ctx context.Context, api rest.Interface, namespace string) ([]Site, error) {
	var (
		ingresses networkingv1.IngressList
		routes    gatewayv1.HTTPRouteList
		gateways  gatewayv1.GatewayList
		hidden    []Site
	)
	list := func(version, resource string, into any) error {
		body, err := get(ctx, api, "/apis", version, resource)
		if apierrors.IsForbidden(err) {
			if !serves(ctx, api, version) {
				return nil
			}
			hidden = append(hidden, Site{Source: resource, Problem: "you may not list those of all namespaces: ask an administrator for the ClusterRole shepherd:drill"})
			body, err = get(ctx, api, "/apis", version, "namespaces", namespace, resource)
		}
		switch {
		case apierrors.IsForbidden(err), apierrors.IsNotFound(err):
			return nil
		case err != nil:
			return fmt.Errorf("list %s: %w", resource, err)
		}
		return json.Unmarshal(body, into)
	}
	gatewayAPI := gatewayv1.GroupVersion.String()
	err := cmp.Or(list(networkingv1.SchemeGroupVersion.String(), "ingresses", &ingresses), list(gatewayAPI, "httproutes", &routes))
	if err == nil && len(routes.Items) > 0 {
		err = list(gatewayAPI, "gateways", &gateways)
	}
	return append(Find(ingresses.Items, routes.Items, gateways.Items), hidden...), err
}

func get(ctx context.Context, api rest.Interface, path ...string) ([]byte, error) {
	return api.Get().AbsPath(path...).SetHeader("Accept", "application/json").DoRaw(ctx)
}

// serves is false only if the cluster is known to lack an API.
func serves(ctx context.Context, api rest.Interface, version string) bool {
	_, err := get(ctx, api, "/apis", version)
	return !apierrors.IsNotFound(err)
}

// entry is one path of one host.
type entry struct {
	source, host, path string
	tls                bool
	port               int32    // 0 for the scheme's own
	addresses          []string // where the object says that it is served
}

// Find returns one site for each origin, with its shortest path.
func Find(ingresses []networkingv1.Ingress, routes []gatewayv1.HTTPRoute, gateways []gatewayv1.Gateway) (sites []Site) {
	var entries []entry
	for i := range ingresses {
		entries = append(entries, ofIngress(&ingresses[i])...)
	}
	for i := range routes {
		source := "HTTPRoute " + routes[i].Namespace + "/" + routes[i].Name
		found := ofRoute(&routes[i], source, gateways)
		if len(found) == 0 {
			sites = append(sites, Site{Source: source, Problem: "it matches no HTTP or HTTPS listener of a Gateway"})
		}
		entries = append(entries, found...)
	}
	slices.SortStableFunc(entries, func(a, b entry) int { return len(a.path) - len(b.path) })
	seen := map[string]bool{}
	for _, e := range entries {
		origin, problem := e.origin()
		key := cmp.Or(origin, e.source)
		switch {
		case seen[key]:
		case problem != "":
			sites = append(sites, Site{Source: e.source, Problem: problem})
		default:
			sites = append(sites, Site{Source: e.source, Addresses: e.addresses, URL: origin + (&url.URL{Path: e.path}).EscapedPath()})
		}
		seen[key] = true
	}
	slices.SortStableFunc(sites, func(a, b Site) int { return cmp.Or(cmp.Compare(a.URL, b.URL), cmp.Compare(a.Source, b.Source)) })
	return sites
}

func (e entry) origin() (origin, problem string) {
	host := strings.Replace(e.host, "*", wildcardLabel, 1)
	if host == "" {
		if len(e.addresses) != 1 {
			return "", fmt.Sprintf("it has no host name, and %d addresses: name the visitors' URL with --probe", len(e.addresses))
		}
		host = e.addresses[0]
	}
	scheme, usual := "http://", int32(80)
	if e.tls {
		scheme, usual = "https://", 443
	}
	port := strconv.Itoa(int(cmp.Or(e.port, usual)))
	return scheme + strings.TrimSuffix(net.JoinHostPort(host, port), fmt.Sprint(":", usual)), ""
}

func ofIngress(in *networkingv1.Ingress) (entries []entry) {
	var addresses []string
	for _, a := range in.Status.LoadBalancer.Ingress {
		addresses = append(addresses, cmp.Or(a.IP, a.Hostname))
	}
	add := func(host, path string) {
		tls := host != "" && slices.ContainsFunc(in.Spec.TLS, func(t networkingv1.IngressTLS) bool {
			_, parent, _ := strings.Cut(host, ".")
			return len(t.Hosts) == 0 || slices.Contains(t.Hosts, host) || slices.Contains(t.Hosts, "*."+parent)
		})
		entries = append(entries, entry{source: "Ingress " + in.Namespace + "/" + in.Name, host: host, path: path, tls: tls, addresses: addresses})
	}
	for _, rule := range in.Spec.Rules {
		if rule.HTTP == nil || in.Spec.DefaultBackend != nil {
			add(rule.Host, "/")
			continue
		}
		for _, p := range rule.HTTP.Paths {
			add(rule.Host, cmp.Or(p.Path, "/"))
		}
	}
	if len(in.Spec.Rules) == 0 {
		add("", "/")
	}
	return entries
}

func ofRoute(route *gatewayv1.HTTPRoute, source string, gateways []gatewayv1.Gateway) (entries []entry) {
	for _, parent := range route.Spec.ParentRefs {
		i := slices.IndexFunc(gateways, func(g gatewayv1.Gateway) bool {
			return g.Name == string(parent.Name) && g.Namespace == cmp.Or(string(ptr.Deref(parent.Namespace, "")), route.Namespace)
		})
		if i < 0 || ptr.Deref(parent.Kind, "Gateway") != "Gateway" {
			continue
		}
		var addresses []string
		for _, a := range gateways[i].Status.Addresses {
			addresses = append(addresses, a.Value)
		}
		for _, l := range gateways[i].Spec.Listeners {
			tls := l.Protocol == gatewayv1.HTTPSProtocolType
			if !tls && l.Protocol != gatewayv1.HTTPProtocolType || ptr.Deref(parent.SectionName, l.Name) != l.Name || ptr.Deref(parent.Port, l.Port) != l.Port {
				continue
			}
			for _, host := range commonHosts(string(ptr.Deref(l.Hostname, "")), route.Spec.Hostnames) {
				entries = append(entries, entry{source, host, shortestPath(route), tls, l.Port, addresses})
			}
		}
	}
	return entries
}

// commonHosts intersects the host names of a listener and a route.
func commonHosts(listener string, route []gatewayv1.Hostname) (hosts []string) {
	if len(route) == 0 {
		return []string{listener}
	}
	covers := func(pattern, host string) bool {
		return pattern == "" || pattern == host || pattern[0] == '*' && strings.HasSuffix(host, pattern[1:])
	}
	for _, name := range route {
		if covers(listener, string(name)) {
			hosts = append(hosts, string(name))
		} else if covers(string(name), listener) {
			hosts = append(hosts, listener)
		}
	}
	return hosts
}

// shortestPath is that of a match which a plain GET meets; "/" if there is none.
func shortestPath(route *gatewayv1.HTTPRoute) (shortest string) {
	for _, rule := range route.Spec.Rules {
		if len(rule.Matches) == 0 {
			return "/"
		}
		for _, m := range rule.Matches {
			match := ptr.Deref(m.Path, gatewayv1.HTTPPathMatch{})
			plain := len(m.Headers)+len(m.QueryParams) == 0 && ptr.Deref(m.Method, gatewayv1.HTTPMethodGet) == gatewayv1.HTTPMethodGet &&
				ptr.Deref(match.Type, "") != gatewayv1.PathMatchRegularExpression
			if path := ptr.Deref(match.Value, "/"); plain && (shortest == "" || len(path) < len(shortest)) {
				shortest = path
			}
		}
	}
	return cmp.Or(shortest, "/")
}
