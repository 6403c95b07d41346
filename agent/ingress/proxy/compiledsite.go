package proxy

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/netip"
	"regexp"
	"slices"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// compiledSite has the hosts of one name on all listeners, because they share the counts of their traffic. It is immutable.
type compiledSite struct {
	hosts        []*compiledHost
	traffic      map[routetable.RuleKey]ruleTraffic
	counters     map[string]*counters // by route
	dependencies []dependency
}

// hostSource is a host of a table.
type hostSource struct {
	*routetable.Host
	listener netip.AddrPort
	tls      bool
}

// compiledHost has what the proxy adds to a host.
type compiledHost struct {
	hostSource
	matcher      *routetable.HostMatcher
	rules        map[*routetable.Rule]*rule
	certificates []*tls.Certificate
	passthrough  *passthrough // may be nil
}

type passthrough struct {
	*routetable.Passthrough
	counters *counters
	traffic  *traffic
}

// siteCompiler compiles one site, and records what that uses.
type siteCompiler struct {
	*compiler
	name           string
	site, previous *compiledSite
}

func (c *compiler) compileSite(name string, hosts []hostSource, previous *compiledSite) *compiledSite {
	s := &compiledSite{traffic: map[routetable.RuleKey]ruleTraffic{}, counters: map[string]*counters{}}
	slices.SortFunc(hosts, func(a, b hostSource) int { // forgetRepaired compares the order of backends
		return cmp.Or(a.listener.Compare(b.listener), cmp.Compare(a.labelOrder(), b.labelOrder()))
	})
	for _, source := range hosts {
		s.hosts = append(s.hosts, siteCompiler{c, name, s, previous}.compileHost(source))
	}
	s.forgetRepaired(previous)
	return s
}

func (h hostSource) labelOrder() int {
	if h.SingleLabel {
		return 0
	}
	return 1
}

func (c siteCompiler) compileHost(source hostSource) *compiledHost {
	h := &compiledHost{hostSource: source, rules: make(map[*routetable.Rule]*rule, len(source.Rules))}
	h.matcher = routetable.NewHostMatcher(h.Host, c.regexpFor)
	if to := h.Passthrough; to != nil && h.tls {
		key := routetable.RuleKey{Route: to.Route, Host: h.Name}
		h.passthrough = &passthrough{to, c.countersFor(to.Route), c.site.trafficFor(key, []*backend{c.backendOf(to.Backend)}, c.previous)}
	}
	for _, key := range h.Certificates {
		c.use(onCertificate, key)
		if certificate := c.certificates[key]; certificate != nil {
			h.certificates = append(h.certificates, certificate)
		}
	}
	compileWhole := func(expression string) (*regexp.Regexp, error) { return c.regexpFor(`^(?:` + expression + `)$`) }
	for i := range h.Rules {
		from := &h.Rules[i]
		u, err := compileRule(from, c.backendOf, compileWhole)
		if err = cmp.Or(h.matcher.Err(from), err); err != nil {
			c.warnings[c.name] = append(c.warnings[c.name], fmt.Sprintf("%s: %v", u.Route, err))
			u.Response = &routetable.Response{Status: http.StatusInternalServerError, Body: "The route is invalid.\n"}
		}
		u.counters = c.countersFor(u.Route)
		key := routetable.RuleKey{Route: u.Route, Host: h.Name, Path: u.Match.Path}
		u.traffic = c.site.trafficFor(key, u.backends(), c.previous)
		c.site.noteSources(key, u.Access)
		h.rules[from] = u
	}
	return h
}

func (c siteCompiler) use(kind dependencyKind, key string) {
	d := dependency{kind, key}
	if c.users[d] == nil {
		c.users[d] = map[string]bool{}
	}
	if !c.users[d][c.name] {
		c.users[d][c.name] = true
		c.site.dependencies = append(c.site.dependencies, d)
	}
}

func (c siteCompiler) backendOf(key string) *backend {
	c.use(onBackend, key)
	return c.backends.Get(key)
}

func (c siteCompiler) countersFor(route string) *counters {
	if route == "" {
		return c.unrouted
	}
	c.use(onCounters, route)
	if c.counters[route] == nil {
		c.counters[route] = &counters{}
	}
	c.site.counters[route] = c.counters[route]
	return c.counters[route]
}

// regexpFor compiles an expression once for all sites and tables that have it.
func (c siteCompiler) regexpFor(expression string) (*regexp.Regexp, error) {
	c.use(onPattern, expression)
	p, known := c.patterns[expression]
	if !known {
		p.regexp, p.err = regexp.Compile(expression)
		c.patterns[expression] = p
	}
	return p.regexp, p.err
}
