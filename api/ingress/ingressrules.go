package ingress

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/shepherd-project/shepherd/api/routetable"
)

// rules returns those of one host of an Ingress.
func (t *ingressTranslator) rules(host hostName) []rule {
	if t.refusal != nil && t.refusal.wholeHost {
		return refuseHost(t.Object, t.route, http.StatusServiceUnavailable)
	}
	if to, ok := t.canonical[host]; ok {
		r := newRule(t.Object, t.route, routetable.Match{})
		r.precedence, r.Redirect = defaultBackend, &routetable.Redirect{Host: to.name, Status: http.StatusPermanentRedirect}
		r.Location = &routetable.Location{URL: routetable.Template("$scheme://" + to.name + "$request_uri"), Status: http.StatusPermanentRedirect}
		return []rule{r}
	}
	rules := append(t.pathRules(host), t.defaultRules(host)...)
	if root := t.options.appRoot; root != "" && t.refusal == nil && len(rules) > 0 {
		r := newRule(t.Object, t.route, routetable.Match{Path: "/", PathType: routetable.PathExact})
		r.Location = &routetable.Location{URL: "$scheme://${http_host}" + root, Status: http.StatusFound}
		r.Redirect = &routetable.Redirect{Path: &routetable.PathRewrite{Value: string(root)}} // for a proxy that knows no Location
		rules = append(rules, r)
	}
	return rules
}

func (t *ingressTranslator) defaultRules(host hostName) []rule {
	backend, key := t.Object.Spec.DefaultBackend, keyOfDefault(t.Object.Namespace)
	if backend == nil || t.joinsPrimary(key, backend) {
		return nil
	}
	r := newRule(t.Object, t.route, routetable.Match{})
	r.precedence = defaultBackend
	t.setAction(&r, host, key, backend)
	return []rule{r}
}

func (t *ingressTranslator) pathRules(host hostName) (rules []rule) {
	for i := range t.paths[host] {
		p := &t.paths[host][i]
		key := keyOfPath(t.Object.Namespace, t.origin(host), p)
		if t.joinsPrimary(key, &p.Backend) {
			continue
		}
		r, isExpression := t.pathRule(host, p)
		t.setAction(&r, host, key, &p.Backend)
		if isExpression && !r.refused && t.options.rewrites(key.path) {
			r.rewriteTo(t.options.rewriteTarget)
		}
		rules = append(rules, r)
	}
	return rules
}

// pathRule returns a rule without an action. It treats ImplementationSpecific as Prefix.
func (t *ingressTranslator) pathRule(host hostName, p *networkingv1.HTTPIngressPath) (_ rule, isExpression bool) {
	if t.refusal != nil {
		return t.coveringRule(host, p), false
	}
	path, specific := cmp.Or(p.Path, "/"), pathTypeOf(p) == networkingv1.PathTypeImplementationSpecific
	r := newRule(t.Object, t.route, routetable.Match{Path: path})
	if pathTypeOf(p) == networkingv1.PathTypeExact || specific && t.options.pathMatcher == "path" {
		r = newRule(t.Object, t.route, routetable.Match{Path: path, PathType: routetable.PathExact})
	}
	switch expression, _, err := t.pathExpression(host, p); {
	case r.precedence == challenge:
		return r, false
	case err != nil:
		t.warn(problemf(reasonLiteralPath, "Path %.100q is not matched as a regular expression, nor rewritten, because it is not RE2: %.200v", path, err))
	case expression != "":
		// ingress-nginx orders all paths by length, and adds a slash to a Prefix.
		r.Match, r.precedence, r.pathLength = routetable.Match{Path: expression, PathType: routetable.PathRegexp}, prefixPath, len(path)-1
		if t.options.protects() && t.hasOpenTwin(host, path) { // which must not take its requests
			if r.pathLength = len(path); pathTypeOf(p) == networkingv1.PathTypeExact {
				r.precedence = exactPath
			}
		}
		return r, true
	case specific && strings.ContainsAny(path, patternCharacters):
		t.warn(problemf(reasonLiteralPath, "Path %.100q is matched as a literal prefix. For a regular expression, add the annotation %suse-regex=true", path, nginxPrefix))
	}
	if t.options.protects() && r.pathLength > 0 {
		return t.coveringRule(host, p), false
	}
	return r, false
}

// hasOpenTwin reports whether an Ingress without protection has the same path.
func (t *ingressTranslator) hasOpenTwin(host hostName, path string) bool {
	return slices.ContainsFunc(t.siblings.of(t.Object.Namespace, t.origin(host)).paths, func(other sharedPath) bool {
		return strings.TrimRight(other.Path, "/") == strings.TrimRight(path, "/") && !other.options.protects()
	})
}

func (o *options) rewrites(path string) bool {
	return o.rewriteTarget != "" && string(o.rewriteTarget) != path
}

// isRegex reports whether a path of the Ingress turns on regular expressions for its host.
func (o *options) isRegex(path string) bool { return o.useRegex || o.rewrites(path) }

// pathExpression returns a path's expression for the table and what it costs, or "" if the path is literal.
func (t *ingressTranslator) pathExpression(host hostName, p *networkingv1.HTTPIngressPath) (string, int, error) {
	path, specific := cmp.Or(p.Path, "/"), pathTypeOf(p) == networkingv1.PathTypeImplementationSpecific
	switch {
	case path == "/" && !t.options.rewrites(path):
	case t.options.isRegex(path), specific && strings.ContainsAny(path, patternCharacters) && t.siblings.of(t.Object.Namespace, t.origin(host)).regex:
		if hasOuterAlternative(path) { // only the first alternative is anchored
			return wrapExpression("(?s:.*?)(?i:^", path, ")(?s:.*)")
		}
		return wrapExpression("(?i:", path, ")(?s:.*)")
	case specific && t.options.pathMatcher == "pathregexp":
		return wrapExpression("(?s:.*?)(?:", path, ")(?s:.*)")
	}
	return "", 0, nil
}

// wrapExpression puts a user's expression between two others, and returns the result with its cost.
func wrapExpression(before, expression, after string) (string, int, error) {
	if len(expression) > maxExpressionBytes {
		return "", 0, fmt.Errorf("it is longer than %d bytes", maxExpressionBytes)
	}
	if _, err := parseExpression(expression); err != nil { // by itself, or it could close a group of before
		return "", 0, err
	}
	match := routetable.Match{PathType: routetable.PathRegexp, Path: before + expression + after}
	size, err := matchBytes(&match)
	if err != nil {
		return "", 0, err
	}
	return match.Path, size, nil
}

// rewriteTo follows nginx's rewrite, which redirects to a URL.
func (r *rule) rewriteTo(target routetable.Template) {
	if !isURL(target) {
		r.RewriteTarget = target
		return
	}
	url, dropsQuery := strings.CutSuffix(string(target), "?")
	if !dropsQuery && strings.Contains(url, "?") {
		url += "&$args"
	} else if !dropsQuery {
		url += "$is_args$args"
	}
	r.Location = &routetable.Location{URL: routetable.Template(url), Status: http.StatusFound}
	if r.Level == 0 {
		r.Response = nil // it needs no backend
	}
}

// setAction gives a rule its backend, and what the annotations say.
func (t *ingressTranslator) setAction(r *rule, host hostName, key pathKey, backend *networkingv1.IngressBackend) {
	access, resolved := t.accessFor(host, r.precedence == challenge)
	if t.refusal != nil || !resolved {
		r.refuse(http.StatusServiceUnavailable)
		return
	}
	r.protected = access != nil
	target, problem := t.target(backend, t.options, key.path)
	if problem != nil && t.options.action.Location == nil {
		t.warn(problem)
		r.Response = &routetable.Response{Status: http.StatusServiceUnavailable, Body: "This route has no usable Service. Its owner finds the reason with sheepctl describe.\n"}
		return
	}
	action := t.options.action
	action.Route, action.Match, action.Access = r.Route, r.Match, access
	if problem == nil {
		action.Targets, action.Canary = []routetable.Target{target}, t.canaryFor(key, target)
	}
	if r.precedence == challenge {
		action.Location = nil
	}
	if access != nil || t.options.hasSnippet {
		action.Level = 1
		action.Response = &routetable.Response{Status: http.StatusServiceUnavailable, Body: "This route needs a newer proxy. Reconnect.\n"}
	}
	r.Rule = action
}

// target resolves a backend of the Ingress or of its canary, whose options are own.
func (t *ingressTranslator) target(backend *networkingv1.IngressBackend, own *options, path string) (routetable.Target, *Problem) {
	target := own.target
	if backend.Service == nil {
		return target, problemf("UnsupportedBackend", "A resource backend is not supported. Name a Service")
	}
	name := Name{Namespace: t.Object.Namespace, Name: backend.Service.Name}
	s := t.service(name)
	if s.refusal != nil {
		return target, &s.refusal.Problem
	}
	for _, problem := range s.options.problems {
		t.warnAlso(&problem)
	}
	if session := target.Session; session != nil && session.Path == "" {
		target.Session = new(*session)
		target.Session.Path = cookiePath(path)
	}
	var problem *Problem
	target.Backend, problem = t.backend(name, backend.Service.Port, t.options.protocolFor(s, backend.Service.Port))
	target.Weight, target.Session = 1, cmp.Or(target.Session, s.options.session)
	return target, problem
}

// protocolFor returns the protocol that annotations choose for a port, or HTTP1 if they choose none.
func (o *options) protocolFor(s service, port networkingv1.ServiceBackendPort) routetable.Protocol {
	chosen := cmp.Or(o.protocol, s.options.protocol)
	p := s.ports[port]
	if chosen == "" && o.forTraefik && !s.options.plain && p != nil && p.AppProtocol == nil && (p.Port == PortHTTPS || strings.HasPrefix(p.Name, "https")) {
		return routetable.HTTPS
	}
	return chosen
}
