package findings

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	ingressResource = "ingresses.networking.k8s.io"
	gatewayResource = "gateways." + gatewayv1.GroupName
	routeResource   = "httproutes." + gatewayv1.GroupName

	// annotationProbe on an Ingress or an HTTPRoute is the path that the leader requests, or "none".
	annotationProbe = "shepherd.io/probe-path"
)

// site is a Site in the making.
type site struct {
	Site
	object   metav1.Object
	ours     bool   // the built-in proxy is to serve it
	path     string // one that it serves; "" if none is known
	secret   name   // with its certificate
	evidence string
	found    []*Finding
	// backendsOptional: it redirects, or is a canary, which may have no pods.
	backendsOptional bool
}

func (s *site) label() string {
	if s.Host == "" {
		return "the default site of " + subjectOf(s.Resource, s.Namespace, s.Name)
	}
	return s.Host
}

func (s *site) addService(service string) {
	if !slices.Contains(s.Services, service) {
		s.Services = append(s.Services, service)
	}
}

// probeURL returns "" if the site is not to be probed.
func (s *site) probeURL() string {
	path := cmp.Or(s.object.GetAnnotations()[annotationProbe], s.path)
	if !s.ours || !strings.HasPrefix(path, "/") {
		return ""
	}
	u := url.URL{Scheme: "http", Host: strings.Replace(cmp.Or(s.Host, "*.invalid"), "*", "shepherd-probe", 1)}
	u.Path, u.RawQuery, _ = strings.Cut(path, "?")
	u.RawQuery = u.Query().Encode()
	if s.HTTPS {
		u.Scheme = "https"
	}
	if s.Port != 0 {
		u.Host = u.Host + ":" + strconv.Itoa(int(s.Port))
	}
	return u.String()
}

func (v *verdict) listSites() {
	ours := map[string]bool{wire.IngressClass: v.Missing["ingressclasses"] != nil}
	for _, class := range v.IngressClasses {
		ours[class.Name] = class.Spec.Controller == wire.IngressController
	}
	for _, in := range v.Ingresses {
		if in.DeletionTimestamp == nil {
			v.listIngress(in, ours[ingress.ClassName(in)])
		}
	}
	gateways := map[name][]*site{}
	for _, g := range v.Gateways {
		gateways[nameOf(g)] = v.listGateway(g)
	}
	for _, route := range v.HTTPRoutes {
		v.listRoute(route, gateways)
	}
}

func (v *verdict) listIngress(in *networkingv1.Ingress, ours bool) {
	var addresses []string
	for _, a := range in.Status.LoadBalancer.Ingress {
		addresses = append(addresses, cmp.Or(a.IP, a.Hostname))
	}
	byHost := map[string]*site{}
	add := func(host, path string, backend *networkingv1.IngressBackend) {
		s := byHost[host]
		if s == nil {
			s = &site{Site: Site{Host: host, Kind: "Ingress", Resource: ingressResource, Namespace: in.Namespace, Name: in.Name, Addresses: addresses}, object: in, ours: ours}
			for _, entry := range in.Spec.TLS {
				if entry.SecretName != "" && !s.HTTPS && (len(entry.Hosts) == 0 || slices.ContainsFunc(entry.Hosts, func(h string) bool { return covers(h, host) })) {
					s.HTTPS, s.secret = true, name{Namespace: in.Namespace, Name: entry.SecretName}
				}
			}
			byHost[host], v.sites = s, append(v.sites, s)
		}
		if backend != nil && backend.Service != nil {
			s.addService(backend.Service.Name)
			s.offerPath(path)
		}
	}
	for _, rule := range in.Spec.Rules {
		if rule.HTTP == nil {
			add(rule.Host, "/", in.Spec.DefaultBackend)
			continue
		}
		for _, path := range rule.HTTP.Paths {
			add(rule.Host, cmp.Or(path.Path, "/"), &path.Backend)
		}
	}
	if len(byHost) == 0 {
		add("", "/", in.Spec.DefaultBackend)
	}
}

// offerPath keeps the shortest one that is no regular expression.
func (s *site) offerPath(path string) {
	if !strings.ContainsAny(path, `()[]*+?|$^\`) && (s.path == "" || len(path) < len(s.path)) {
		s.path = path
	}
}

// covers reports whether a name, which may be a wildcard, stands for the host.
func covers(name, host string) bool {
	_, parent, _ := strings.Cut(host, ".")
	return name == host || name == "*."+parent
}

func (v *verdict) isOurGateway(g *gatewayv1.Gateway) bool {
	if v.Missing["gatewayclasses"] != nil {
		return g.Spec.GatewayClassName == wire.IngressClass
	}
	return slices.ContainsFunc(v.GatewayClasses, func(c *gatewayv1.GatewayClass) bool {
		return c.Name == string(g.Spec.GatewayClassName) && c.Spec.ControllerName == wire.IngressController
	})
}

// listGateway returns a site or nil for each listener.
func (v *verdict) listGateway(g *gatewayv1.Gateway) []*site {
	listeners := make([]*site, len(g.Spec.Listeners))
	for i, l := range g.Spec.Listeners {
		if l.Protocol != gatewayv1.HTTPProtocolType && l.Protocol != gatewayv1.HTTPSProtocolType {
			continue
		}
		s := &site{object: g, ours: v.isOurGateway(g), Site: Site{Host: string(ptr.Deref(l.Hostname, "")), Port: l.Port, HTTPS: l.Protocol == gatewayv1.HTTPSProtocolType,
			Kind: "Gateway", Resource: gatewayResource, Namespace: g.Namespace, Name: g.Name}}
		for _, a := range g.Status.Addresses {
			s.Addresses = append(s.Addresses, a.Value)
		}
		if l.TLS != nil && len(l.TLS.CertificateRefs) > 0 {
			ref := l.TLS.CertificateRefs[0]
			// Naming a Secret of another namespace reveals nothing about it, unless that has granted it.
			if namespace := string(ptr.Deref(ref.Namespace, gatewayv1.Namespace(g.Namespace))); namespace == g.Namespace || hasResolvedRefs(g, l.Name) {
				s.secret = name{Namespace: namespace, Name: string(ref.Name)}
			}
		}
		listeners[i], v.sites = s, append(v.sites, s)
	}
	return listeners
}

func hasResolvedRefs(g *gatewayv1.Gateway, listener gatewayv1.SectionName) bool {
	return slices.ContainsFunc(g.Status.Listeners, func(l gatewayv1.ListenerStatus) bool {
		c := meta.FindStatusCondition(l.Conditions, string(gatewayv1.ListenerConditionResolvedRefs))
		return l.Name == listener && c != nil && c.Status == metav1.ConditionTrue && c.ObservedGeneration == g.Generation
	})
}

// listRoute adds a site for each host name, on the best listener that has accepted the route.
func (v *verdict) listRoute(route *gatewayv1.HTTPRoute, gateways map[name][]*site) {
	byHost := map[string]*site{}
	for _, parent := range route.Status.Parents {
		if !meta.IsStatusConditionTrue(parent.Conditions, string(gatewayv1.RouteConditionAccepted)) {
			continue
		}
		ref := parent.ParentRef
		for i, listener := range gateways[name{Namespace: string(ptr.Deref(ref.Namespace, gatewayv1.Namespace(route.Namespace))), Name: string(ref.Name)}] {
			if listener == nil || ptr.Deref(ref.Port, listener.Port) != listener.Port ||
				ref.SectionName != nil && *ref.SectionName != listener.object.(*gatewayv1.Gateway).Spec.Listeners[i].Name {
				continue
			}
			for _, host := range hostsOn(route, listener.Host) {
				s := byHost[host]
				if s == nil {
					s = routeSite(route, host)
					byHost[host], v.sites = s, append(v.sites, s)
				}
				if s.Port == 0 || listener.HTTPS && !s.HTTPS {
					s.Port, s.HTTPS, s.Addresses, s.ours = listener.Port, listener.HTTPS, listener.Addresses, listener.ours
				}
			}
		}
	}
}

func hostsOn(route *gatewayv1.HTTPRoute, listener string) (hosts []string) {
	for _, h := range route.Spec.Hostnames {
		if host := string(h); listener == "" || host == listener || listener[0] == '*' && strings.HasSuffix(host, listener[1:]) {
			hosts = append(hosts, host)
		}
	}
	if len(route.Spec.Hostnames) == 0 {
		return []string{listener}
	}
	return hosts
}

// routeSite leaves out the backends of other namespaces, whose state is not this one's to see.
func routeSite(route *gatewayv1.HTTPRoute, host string) *site {
	s := &site{object: route, Site: Site{Host: host, Kind: "HTTPRoute", Resource: routeResource, Namespace: route.Namespace, Name: route.Name}}
	for _, rule := range route.Spec.Rules {
		for _, b := range rule.BackendRefs {
			if ptr.Deref(b.Kind, "Service") == "Service" && ptr.Deref(b.Weight, 1) > 0 && string(ptr.Deref(b.Namespace, gatewayv1.Namespace(route.Namespace))) == route.Namespace {
				s.addService(string(b.Name))
			}
		}
		if len(rule.BackendRefs) > 0 && len(rule.Matches) == 0 {
			s.offerPath("/")
		}
		for _, m := range rule.Matches {
			if len(rule.BackendRefs) > 0 && m.Path != nil && m.Method == nil && len(m.Headers)+len(m.QueryParams) == 0 {
				s.offerPath(ptr.Deref(m.Path.Value, "/"))
			}
		}
	}
	return s
}
