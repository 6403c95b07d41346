package ingress

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// A route is an Ingress or an HTTPRoute, with the host names through which it can affect others.
type route struct {
	object metav1.Object
	// hosts has at least each name for which Build can make a site, or a wildcard that matches it.
	hosts []string
	// authHost is the name in its auth-url, whose Ingresses it reads. It may be "".
	authHost string
}

func isWide(host string) bool { return strings.HasPrefix(host, "*") }

func readRoute(object metav1.Object, classes map[string]*networkingv1.IngressClass) *route {
	r := &route{object: object}
	switch o := object.(type) {
	case *networkingv1.Ingress:
		if classes[ClassName(o)] != nil {
			r.readIngress(o)
		}
	case *gatewayv1.HTTPRoute:
		for _, name := range o.Spec.Hostnames {
			r.hosts = append(r.hosts, cmp.Or(string(name), anyHost))
		}
		if len(r.hosts) == 0 {
			r.hosts = []string{anyHost}
		}
	}
	return r
}

// readIngress follows ingressTranslator.collectHosts.
func (r *route) readIngress(i *networkingv1.Ingress) {
	options := readOptions(i.Namespace, i.Annotations)
	covering := map[hostName]bool{}
	for _, rule := range i.Spec.Rules {
		covering[wildcardOf(rule.Host)] = true
	}
	for _, host := range ruleHosts(&i.Spec) {
		r.hosts = append(r.hosts, host.name)
		if options.redirectWWW {
			r.hosts = append(r.hosts, toggleWWW(host.name))
		}
	}
	for _, alias := range options.aliases {
		r.hosts = append(r.hosts, alias.name)
	}
	for _, tls := range i.Spec.TLS {
		for _, name := range tls.Hosts {
			if host := ingressHost(name); !covering[host] {
				r.hosts = append(r.hosts, host.name)
			}
		}
	}
	if options.authURL != nil {
		r.authHost = options.authURL.host
	}
}

// A scope is some host names, with every route that has one of them.
type scope struct {
	routes []*route
	hosts  []string
}

func (s *scope) add(other scope) {
	s.routes = append(s.routes, other.routes...)
	s.hosts = append(s.hosts, other.hosts...)
}

func (s *scope) size() int { return max(len(s.routes), len(s.hosts)) }

// hostGraph finds the connected components of routes and host names, by breadth-first search. It
// returns each route and name once.
type hostGraph struct {
	routesOf   map[string][]*route
	seenRoutes map[*route]bool
	seenHosts  map[string]bool
}

func newHostGraph(routes []*route) hostGraph {
	g := hostGraph{routesOf: map[string][]*route{}, seenRoutes: map[*route]bool{}, seenHosts: map[string]bool{}}
	for _, r := range routes {
		for _, host := range r.hosts {
			g.routesOf[host] = append(g.routesOf[host], r)
		}
	}
	return g
}

// take returns all that is connected to seeds, and was not returned before.
func (g hostGraph) take(seeds scope) (s scope) {
	addHosts := func(hosts []string) {
		for _, host := range hosts {
			if !g.seenHosts[host] {
				g.seenHosts[host] = true
				s.hosts = append(s.hosts, host)
			}
		}
	}
	addRoutes := func(routes []*route) {
		for _, r := range routes {
			if !g.seenRoutes[r] {
				g.seenRoutes[r] = true
				s.routes = append(s.routes, r)
				addHosts(r.hosts)
			}
		}
	}
	addHosts(seeds.hosts)
	addRoutes(seeds.routes)
	for next := 0; next < len(s.hosts); next++ {
		addRoutes(g.routesOf[s.hosts[next]])
	}
	return s
}

// pack distributes what is left of the routes and hosts of all over scopes. Each but the last has at least that size.
func (g hostGraph) pack(all scope, size int) (packed []scope) {
	add := func(component scope) {
		if component.size() == 0 {
			return
		}
		if len(packed) == 0 || packed[len(packed)-1].size() >= size {
			packed = append(packed, scope{})
		}
		packed[len(packed)-1].add(component)
	}
	for i := range all.routes {
		add(g.take(scope{routes: all.routes[i : i+1]}))
	}
	for i := range all.hosts {
		add(g.take(scope{hosts: all.hosts[i : i+1]}))
	}
	return packed
}

// sharedHostNames returns the names on which routes with other names can depend, or which every build has.
func sharedHostNames(in *Input, all scope) []string {
	hosts := slices.Sorted(maps.Keys(readSettings(in.IngressClasses).bindings))
	for _, g := range in.Gateways {
		for _, l := range g.Spec.Listeners {
			if l.Hostname != nil {
				hosts = append(hosts, string(*l.Hostname))
			}
		}
	}
	addWide := func(names []string) {
		for _, name := range names {
			if isWide(name) {
				hosts = append(hosts, name)
			}
		}
	}
	addWide(all.hosts)
	for _, r := range all.routes {
		addWide(r.hosts)
		if r.authHost != "" {
			hosts = append(hosts, r.authHost)
		}
	}
	return hosts
}

// diffLists replaces *known with a copy of now, and returns the items that are in only one of them. It is fastest
// if the others have kept their order.
func diffLists[T comparable](known *[]T, now []T) (removed, added []T) {
	old := *known
	if slices.Equal(old, now) {
		return nil, nil
	}
	*known = slices.Clone(now)
	// Items that do not line up are only candidates, because they may have moved.
	for len(old) > 0 && len(now) > 0 {
		switch {
		case old[0] == now[0]:
			old, now = old[1:], now[1:]
		case len(now) > len(old):
			added, now = append(added, now[0]), now[1:]
		case len(now) < len(old):
			removed, old = append(removed, old[0]), old[1:]
		default:
			removed, old = append(removed, old[0]), old[1:]
			added, now = append(added, now[0]), now[1:]
		}
	}
	removed, added = append(removed, old...), append(added, now...)
	moved := make(map[T]bool, len(removed))
	for _, item := range removed {
		moved[item] = false
	}
	added = slices.DeleteFunc(added, func(item T) bool {
		_, existed := moved[item]
		if existed {
			moved[item] = true
		}
		return existed
	})
	return slices.DeleteFunc(removed, func(item T) bool { return moved[item] }), added
}
