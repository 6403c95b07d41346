package ingress

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"sync"

	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// RouteReport says what became of an HTTPRoute that names one of the proxy's Gateways.
type RouteReport struct {
	Object  *gatewayv1.HTTPRoute
	Parents []*ParentReport
	// BadReference is the first backend that cannot be used.
	BadReference *Problem
	// Invalid is the first rule that responds with an error, because the proxy cannot do what it says.
	Invalid *Problem
	// Ignored is the first field that the proxy cannot honor, and that protects nothing. Its rule is served without it.
	Ignored *Problem

	rejected *Problem // whatever its parents are
}

// ParentReport says what became of one parentRef.
type ParentReport struct {
	Ref      gatewayv1.ParentReference
	Rejected *Problem
	// Conflict is the first host name that is not served, although others are.
	Conflict *Problem

	listeners []*ListenerReport
	sites     []*site
	// siteListeners has the listener of each of sites.
	siteListeners []*ListenerReport
	// gatewayAssumed is set for a Gateway without listeners, which only assumeGateways makes.
	gatewayAssumed bool
}

func (r *RouteReport) finish() {
	attached := map[*ListenerReport]bool{}
	for _, p := range r.Parents {
		if conflict, served := firstConflict(p.sites); served {
			p.Conflict = conflict
		} else {
			p.Rejected = cmp.Or(p.Rejected, conflict)
		}
		for _, l := range p.listeners {
			if p.Rejected == nil && !attached[l] {
				attached[l] = true
				l.AttachedRoutes++
			}
		}
	}
}

func (b *builder) addHTTPRoutes(gateways map[Name]*GatewayReport) {
	for _, route := range oldestFirst(b.HTTPRoutes) {
		a := &attacher{builder: b, route: route, sites: map[siteKey]*site{}}
		r := &RouteReport{Object: route}
		for _, ref := range route.Spec.ParentRefs {
			if g := gateways[referenced(route.Namespace, ref.Namespace, ref.Name)]; namesGateway(ref) && g != nil {
				r.Parents = append(r.Parents, a.attach(g, ref))
			}
		}
		if len(r.Parents) > 0 {
			a.addSites(r)
			b.out.HTTPRoutes = append(b.out.HTTPRoutes, r)
		}
	}
}

func namesGateway(ref gatewayv1.ParentReference) bool {
	return ptr.Deref(ref.Group, gatewayv1.GroupName) == gatewayv1.GroupName && ptr.Deref(ref.Kind, KindGateway) == KindGateway
}

// attacher finds the sites of one HTTPRoute.
type attacher struct {
	*builder
	route *gatewayv1.HTTPRoute
	sites map[siteKey]*site
	order []*site
}

type siteKey struct {
	host    hostName
	port    uint16
	owner   string
	refused bool
}

// addSites gives the sites their rules. Those of a rejected route are errors.
func (a *attacher) addSites(r *RouteReport) {
	rules, rejected := a.translateRules(r, len(a.order) > 0)
	var cost usage
	size := 0
	for i := range rules {
		size += rules[i].bytes
	}
	refusals := sync.OnceValue(func() []rule { return refuseAll(rules) })
	upgradeOnly := len(rules) > 0 && !slices.ContainsFunc(rules, func(r rule) bool { return !r.onlyUpgrades() })
	for key, s := range a.sites {
		s.rules = rules
		if upgradeOnly && !key.refused && !s.wantsTLS && a.route.Namespace == s.gateway && s.host.name != anyHost {
			s.weak, s.upgradeOnly = true, true
		}
		if key.refused {
			s.rules = refusals()
		}
		cost = cost.plus(usage{rules: len(rules), ruleBytes: size + len(strings.Join(tableKeys(s.certificates), " ")), nameBytes: nameBytes(s.host.name)})
	}
	if tooMany := a.charge(a.route.Namespace, cost); tooMany != nil {
		rejected = tooMany
		a.guardOverLimit()
	} else {
		a.builder.sites = append(a.builder.sites, a.order...)
	}
	r.rejected = rejected
	for _, p := range r.Parents {
		p.Rejected = cmp.Or(p.Rejected, rejected)
	}
}

// guardOverLimit keeps the refusals of a route that exceeds a limit.
func (a *attacher) guardOverLimit() {
	rules := refuseHost(a.route, routeName(a.route), http.StatusInternalServerError)
	for _, s := range a.order {
		if slices.ContainsFunc(s.rules, func(r rule) bool { return r.refused }) {
			a.guards = append(a.guards, &site{object: a.route, host: s.host, port: s.port, rules: rules, overLimit: true})
		}
	}
}

func routeName(r *gatewayv1.HTTPRoute) string { return "HTTPRoute/" + r.Namespace + "/" + r.Name }

func (a *attacher) attach(g *GatewayReport, ref gatewayv1.ParentReference) *ParentReport {
	// Comparing names is work too, also where it ends in no rule.
	p := &ParentReport{Ref: ref, Rejected: a.charge(a.route.Namespace, usage{rules: len(g.Listeners) * (1 + len(a.route.Spec.Hostnames)) / 16})}
	p.gatewayAssumed = len(g.Listeners) == 0
	if p.Rejected != nil {
		return p
	}
	var admitting, named []*ListenerReport
	for _, l := range g.Listeners {
		if a.admits(l, a.route.Namespace) {
			admitting = append(admitting, l)
		}
		if ptr.Deref(ref.SectionName, l.Spec.Name) == l.Spec.Name && ptr.Deref(ref.Port, l.Spec.Port) == l.Spec.Port {
			named = append(named, l)
		}
	}
	if len(named) == 0 {
		p.Rejected = problemf(gatewayv1.RouteReasonNoMatchingParent, "Gateway %s has no listener with this sectionName and port", ref.Name)
		return p
	}
	if named = slices.DeleteFunc(named, func(l *ListenerReport) bool { return !slices.Contains(admitting, l) }); len(named) == 0 {
		p.Rejected = problemf(gatewayv1.RouteReasonNotAllowedByListeners, "The allowedRoutes of Gateway %s admit no HTTPRoute of namespace %s", ref.Name, a.route.Namespace)
		return p
	}
	// The most specific listener comes first: a host gets its certificates.
	slices.SortStableFunc(named, func(x, y *ListenerReport) int { return specificity(y.host) - specificity(x.host) })
	for _, l := range named {
		hosts := intersect(l.host, a.route.Spec.Hostnames)
		for _, host := range hosts {
			p.sites = append(p.sites, a.site(l, host, admitting))
			p.siteListeners = append(p.siteListeners, l)
		}
		if len(hosts) > 0 {
			p.listeners = append(p.listeners, l)
		}
	}
	if len(p.sites) == 0 {
		p.Rejected = problemf(gatewayv1.RouteReasonNoMatchingListenerHostname, "No listener of Gateway %s matches one of spec.hostnames", ref.Name)
	}
	return p
}

func specificity(h hostName) int {
	if h.name[0] == '*' {
		return len(h.name)
	}
	return 1 << 10
}

// intersect returns the names that both a listener and a route match.
func intersect(listener hostName, route []gatewayv1.Hostname) (hosts []hostName) {
	if len(route) == 0 {
		return []hostName{listener}
	}
	for _, name := range route {
		if host := (hostName{name: cmp.Or(string(name), anyHost)}); listener.covers(host) {
			hosts = append(hosts, host)
		} else if host.covers(listener) {
			hosts = append(hosts, listener)
		}
	}
	return hosts
}

// site returns the route's site for a host. A name that a listener states belongs to the Gateway's
// namespace, and is shared by the routes that it admits. A more specific one belongs to the route's.
func (a *attacher) site(l *ListenerReport, host hostName, admitting []*ListenerReport) *site {
	s := &site{object: a.route, host: host, owner: a.route.Namespace, gateway: l.gateway.Object.Namespace, wantsTLS: l.wantsTLS(), certificates: l.certificates}
	for _, other := range admitting {
		if other.host == host {
			s.owner = s.gateway
		} else if isWildcard(other.host.name) && other.host.covers(host) {
			s.delegated = true
		}
	}
	if l.accepted() || l.refused {
		s.port = l.Port
	}
	key := siteKey{host, s.port, s.owner, l.refused}
	if a.sites[key] == nil {
		a.sites[key], a.order = s, append(a.order, s)
	} else if first := a.sites[key]; !first.hasCertificate() && s.hasCertificate() {
		first.certificates, first.gateway = s.certificates, s.gateway // rather than the placeholder
	}
	return a.sites[key]
}
