package ingress

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/routetable"
)

// A canary has no rules of its own. Its backend is added to the rule of a primary: an Ingress of its
// namespace with the same host and path. So the primary's annotations, and its protection, apply to both.

func readCanary(r *reader) {
	if !r.flag("canary", false) {
		return
	}
	c := &routetable.Canary{Header: read(r, "canary-by-header", "", parseHeaderName), Cookie: read(r, "canary-by-cookie", "", parseHeaderName)}
	c.Target.Weight, c.Total = uint32(r.number("canary-weight", 0, 0, math.MaxInt32)), uint32(max(100, r.number("canary-weight-total", 100, 0, math.MaxInt32)))
	if value := r.headerValue("canary-by-header-value", ""); value != "" {
		c.HeaderValue = regexp.QuoteMeta(strings.ToValidUTF8(value, ""))
	} else if pattern := r.text("canary-by-header-pattern"); pattern != "" {
		var err error
		c.HeaderValue, r.bytes, err = wrapExpression("(?s:.*)(?:", pattern, ")(?s:.*)")
		if !r.check("canary-by-header-pattern", err) {
			c.Header = ""
		}
	}
	r.canary = c
}

// pathKey is a path of a host, or without a path the default backend.
type pathKey struct {
	namespacedHost
	path     string
	pathType networkingv1.PathType
}

func keyOfPath(namespace string, host hostName, p *networkingv1.HTTPIngressPath) pathKey {
	return pathKey{namespacedHost{namespace, host}, cmp.Or(p.Path, "/"), pathTypeOf(p)}
}

func keyOfDefault(namespace string) pathKey {
	return pathKey{namespacedHost: namespacedHost{namespace: namespace}}
}

type canaryPath struct {
	*entry
	backend *networkingv1.IngressBackend
	bytes   int // what it adds to a rule
}

// maxSessionBytes is about the most that a Service's annotations add to a target.
const maxSessionBytes = 1 << 10

func (s *siblings) pairCanaries(all []*entry) {
	s.primaries, s.canaries = map[pathKey]bool{}, map[pathKey]canaryPath{}
	for _, e := range all {
		size := 0
		if c := e.options.canary; c != nil {
			size = jsonBytes(c) + e.options.bytes + maxSessionBytes
		}
		add := func(key pathKey, backend *networkingv1.IngressBackend) {
			if e.options.canary == nil {
				s.primaries[key] = true
			} else if s.canaries[key].entry == nil {
				s.canaries[key] = canaryPath{e, backend, size}
			}
		}
		for host, p := range pathsOf(e.Ingress) {
			add(keyOfPath(e.Namespace, host, p), &p.Backend)
			h := s.hosts[namespacedHost{e.Namespace, host}]
			h.canaryBytes = max(h.canaryBytes, size)
		}
		if e.Spec.DefaultBackend != nil {
			add(keyOfDefault(e.Namespace), e.Spec.DefaultBackend)
		}
	}
}

// joinsPrimary reports whether a path of this Ingress is served by another's rule. One without a primary is
// served as any path, because releases without canaries did so.
func (t *ingressTranslator) joinsPrimary(key pathKey, backend *networkingv1.IngressBackend) bool {
	switch {
	case t.options.canary == nil || t.refusal != nil:
		return false
	case !t.siblings.primaries[key]:
		t.BackendsOptional = t.options.action.Location != nil
		t.warnAlso(problemf(reasonIgnored, "This canary gets all requests for %.200s, since no other Ingress of the namespace has the same host, path and pathType. Create the main Ingress first",
			cmp.Or(key.host.name+key.path, "the default backend")))
		return false
	case t.siblings.canaries[key].Ingress != t.Object:
		t.warnAlso(problemf(reasonIgnored, "This canary gets no requests for %.200s: a path has only one canary, which is %s", cmp.Or(key.host.name+key.path, "the default backend"), t.siblings.canaries[key].Name))
	}
	if s := backend.Service; s != nil && t.service(Name{Namespace: t.Object.Namespace, Name: s.Name}).Service == nil {
		t.warn(problemf(gatewayv1.RouteReasonBackendNotFound, "Service %s/%s does not exist", t.Object.Namespace, s.Name))
	}
	return true
}

// protectsAs reports whether o has each restriction on who may send requests that other has.
func (o *options) protectsAs(other *options) bool {
	a, b := &o.access, &other.access
	return (len(b.Allow) == 0 || slices.Equal(a.Allow, b.Allow)) && (len(b.Deny) == 0 || slices.Equal(a.Deny, b.Deny)) &&
		(b.Basic == nil || o.passwords == other.passwords) && (other.authURL == nil || o.authURL != nil && o.authURL.text == other.authURL.text)
}

// canaryFor returns that of a primary's path, or nil. A canary that is refused, or that asks for
// protection which the primary lacks, gets no requests.
func (t *ingressTranslator) canaryFor(key pathKey, primary routetable.Target) *routetable.Canary {
	c := t.siblings.canaries[key]
	if c.entry == nil || t.options.canary != nil || c.options.refusal != nil {
		return nil
	} else if !t.options.protectsAs(c.options) {
		t.warnAlso(problemf(reasonIgnored, "The canary %s gets no requests, because it asks for protection that this Ingress lacks. Give both the same annotations", c.Name))
		return nil
	}
	target, problem := t.target(c.backend, c.options, key.path)
	if problem != nil {
		return nil
	}
	out := *c.options.canary
	target.Weight, target.Session, target.HashBy = out.Target.Weight, cmp.Or(target.Session, primary.Session), cmp.Or(target.HashBy, primary.HashBy)
	out.Target = target
	return &out
}
