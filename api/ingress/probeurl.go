package ingress

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// AnnotationProbePath on an Ingress or an HTTPRoute is the path that probes request, or "none".
const AnnotationProbePath = "shepherd.io/probe-path"

const (
	// probeLabel stands in for the star of a wildcard host.
	probeLabel = "shepherd-probe"
	// maxProbedRules limits the rules of a site for which the router is asked.
	maxProbedRules = 16
)

// chooseURL tries examples of a site's paths, and lets the router say where each one leads. An example that is
// neither "/" nor named by the owner only identifies a backend, and is not requested.
func (l *siteLister) chooseURL(out *Site, s *site, router *routetable.Router) {
	out.Paths = make(map[string]string, len(s.rules))
	for i := range s.rules {
		if r := &s.rules[i]; r.written != "" && r.precedence != defaultBackend {
			out.Paths[r.Match.Path] = r.written
		}
	}
	out.guarded = slices.ContainsFunc(s.rules, func(r rule) bool { return r.protected || r.refused })
	chosen, annotated := s.object.GetAnnotations()[AnnotationProbePath]
	if chosen == "none" {
		out.NoURL = "its annotation " + AnnotationProbePath + " is none"
		return
	}
	if router == nil || s.conflict != nil {
		router = l.routerOf(s)
	}
	appRoots := appRootPaths(s.rules)
	paths := slices.Concat(appRoots, examplePaths(s.rules))
	if out.named = annotated && strings.HasPrefix(chosen, "/"); out.named {
		paths = []string{chosen}
	}
	for _, path := range paths {
		u := out.urlOf(path)
		choice := router.Choose(&routetable.Request{Method: http.MethodGet, Host: u.Hostname(), Authority: u.Host,
			Path: routetable.CleanPath(u.EscapedPath()), RawQuery: u.RawQuery})
		own := choice.Rule != nil && choice.Rule.Route == out.Route()
		if !own && !out.named {
			continue
		}
		if choice.Rule != nil && namespaceOfRoute(choice.Rule.Route) != s.object.GetNamespace() {
			out.named = false // namespaces may share a host, and each names only the paths of its own applications
		}
		front := frontOf(out, s, choice)
		mayRequest := path == "/" || out.named || slices.Contains(appRoots, path)
		if front == routetable.FrontOpen && !mayRequest {
			front = routetable.FrontUnnamed
		}
		if front != routetable.FrontRedirect || !slices.ContainsFunc(s.rules, rule.forwards) {
			out.URL, out.Front, out.Backend = u.String(), front, firstBackend(choice.Rule)
			if choice.Rule != nil && (out.guarded || l.isGuarded(choice)) {
				out.putBehindGuard()
			}
			return
		}
		if out.URL == "" { // the prober follows the redirect, unless another path leads to a backend
			out.URL = u.String()
			if !mayRequest {
				out.Front = routetable.FrontRedirect
			}
		}
	}
	if out.URL == "" {
		out.NoURL = "the proxy sends it no plain GET request of its own"
	}
}

// routerOf is for a site that is not in the table. Another controller may serve it all the same.
func (l *siteLister) routerOf(s *site) *routetable.Router {
	var host routetable.Host
	for _, r := range slices.SortedStableFunc(slices.Values(s.rules), func(a, b rule) int { return compareRules(&a, &b) }) {
		host.Rules = append(host.Rules, r.Rule)
	}
	return routetable.NewRouter(&routetable.Listener{Hosts: []*routetable.Host{&host}}, l.compile)
}

// frontOf leaves out the guards.
func frontOf(out *Site, s *site, choice routetable.Choice) routetable.Front {
	switch r := choice.Rule; {
	case s.passthrough != nil:
		return routetable.FrontPassthrough
	case r == nil:
	case r.Location != nil, r.Redirect != nil && out.Kind == KindHTTPRoute: // that of an Ingress leads to HTTPS
		return routetable.FrontRedirect
	}
	return routetable.FrontOpen
}

func namespaceOfRoute(route string) string {
	_, rest, _ := strings.Cut(route, "/")
	namespace, _, _ := strings.Cut(rest, "/")
	return namespace
}

func firstBackend(r *routetable.Rule) string {
	if r == nil {
		return ""
	}
	for _, t := range r.Targets {
		if t.Weight > 0 {
			return t.Backend
		}
	}
	return ""
}

func (r rule) redirects() bool { return r.Location != nil || r.Redirect != nil }

// forwards reports whether the rule is meant to reach a backend. A Response says that it cannot.
func (r rule) forwards() bool { return !r.redirects() && (len(r.Targets) > 0 || r.Response != nil) }

// appRootPaths returns the paths to which the annotation app-root sends the visitors of "/".
func appRootPaths(rules []rule) (paths []string) {
	for i := range rules {
		r := &rules[i]
		if r.precedence == appRoot && !strings.Contains(r.Redirect.Path.Value, "$") {
			path, _, _ := strings.Cut(r.Redirect.Path.Value, "#")
			paths = append(paths, path)
		}
	}
	return paths
}

// examplePaths begins with the shortest paths, and ends with the default backend.
func examplePaths(rules []rule) (paths []string) {
	var candidates []*rule
	for i := range rules {
		if r := &rules[i]; r.forwards() || r.redirects() {
			candidates = append(candidates, r)
		}
	}
	slices.SortStableFunc(candidates, func(a, b *rule) int {
		return cmp.Or(a.probeRank()-b.probeRank(), len(a.stem)-len(b.stem))
	})
	for _, r := range candidates[:min(len(candidates), maxProbedRules)] {
		path := r.examplePath()
		paths = append(paths, path, strings.TrimSuffix(path, "/")+"/"+probeLabel) // an exact path may take the first
	}
	return paths
}

func (r *rule) probeRank() int {
	switch {
	case r.redirects(), r.hasConditions():
		return 2
	case r.precedence == defaultBackend:
		return 1
	}
	return 0
}

func (r *rule) examplePath() string {
	path := r.Match.Path
	if r.isExpression() {
		path = r.written
		parsed, err := parseExpression(r.Match.Path)
		if err == nil && (path == "" || strings.ContainsAny(path, patternCharacters)) {
			path = shortestMatch(parsed)
		}
	}
	return "/" + strings.ReplaceAll(strings.TrimPrefix(path, "/"), "?", "%3F")
}

// urlOf takes a path that may have a query.
func (s *Site) urlOf(path string) *url.URL {
	u := &url.URL{Scheme: "http", Host: strings.Replace(cmp.Or(s.Host, "*.invalid"), "*", probeLabel, 1)}
	usualPort := uint16(PortHTTP)
	if s.HTTPS {
		u.Scheme, usualPort = "https", PortHTTPS
	}
	if s.Port != 0 && s.Port != usualPort {
		u.Host += ":" + strconv.Itoa(int(s.Port))
	}
	path, u.RawQuery, _ = strings.Cut(path, "?")
	u.Path = routetable.CleanPath(path)
	u.RawQuery = u.Query().Encode()
	return u
}
