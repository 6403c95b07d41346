package proxy

import (
	"crypto/tls"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// compiler turns each table into routes. It compares the table with the last one, and compiles only the sites that
// have changed or that use something which has. It is not safe for concurrent use.
type compiler struct {
	// These describe the last table. Its routes have sites and backends, so a change clones those maps.
	table        *routetable.Table
	sites        cowmap.Map[string, *compiledSite]
	backends     cowmap.Map[string, *backend]
	certificates map[string]*tls.Certificate

	// users has the names of the sites that refer to something, whether it exists or not.
	users map[dependency]map[string]bool
	// counters, by route, and patterns, by expression, last as long as they have users.
	counters map[string]*counters
	patterns map[string]pattern
	unrouted *counters
	// warnings has those of each site that has any. passthroughs counts the hosts of each listener that have one.
	warnings     map[string][]string
	passthroughs map[netip.AddrPort]int
}

type dependency struct {
	kind dependencyKind
	key  string
}

type dependencyKind int

const (
	onBackend dependencyKind = iota
	onCertificate
	onCounters
	onPattern
)

type pattern struct {
	regexp *regexp.Regexp
	err    error
}

func newCompiler() *compiler {
	return &compiler{
		table: &routetable.Table{}, certificates: map[string]*tls.Certificate{}, users: map[dependency]map[string]bool{},
		counters: map[string]*counters{}, patterns: map[string]pattern{}, unrouted: &counters{},
		warnings: map[string][]string{}, passthroughs: map[netip.AddrPort]int{},
	}
}

// staleSites has, by name, the hosts of the sites that must be compiled.
type staleSites map[string][]hostSource

// compile returns the routes of a table. A certificate without content is the one of the last table.
func (c *compiler) compile(t *routetable.Table) *routes {
	stale, old := staleSites{}, *c.table
	if !slices.EqualFunc(old.Listeners, t.Listeners, sameSocket) { // a patch pairs listeners by their index
		old.Listeners = nil
		for name := range c.sites.Keys() {
			stale[name] = nil
		}
	}
	patch := routetable.Diff(&old, t)
	c.table = t
	c.sites = c.sites.Clone()
	c.backends = c.backends.Clone()
	warnings := c.updateCertificates(patch.Certificates, stale)
	c.updateBackends(patch.Backends, stale)
	c.updateHosts(&old, patch, stale)
	var replaced []*compiledSite
	for name, hosts := range stale {
		replaced = append(replaced, c.replaceSite(name, hosts))
	}
	for _, s := range replaced { // only now, because a route may have moved to another site
		c.dropUnused(s)
	}
	r := &routes{
		listeners: map[netip.AddrPort]*listener{}, sites: c.sites, backends: c.backends, unrouted: c.unrouted,
		challenges: map[challengeKey]string{}, passwords: t.Passwords, warnings: warnings,
		trustedProxies: t.TrustedProxies, proxyProtocolFrom: t.ProxyProtocolFrom, limits: withDefaults(t.Limits), accessLog: !t.NoAccessLog,
	}
	for _, challenge := range t.Challenges {
		r.challenges[challengeKey{challenge.Host, challenge.Token}] = challenge.Response
	}
	for i := range t.Listeners {
		address := ListenAddress(&t.Listeners[i])
		r.listeners[address] = newListener(&t.Listeners[i], c.sites, c.passthroughs[address] > 0)
	}
	for _, name := range slices.Sorted(maps.Keys(c.warnings)) {
		r.warnings = append(r.warnings, c.warnings[name]...)
	}
	return r
}

func sameSocket(a, b routetable.Listener) bool {
	return ListenAddress(&a) == ListenAddress(&b) && a.TLS == b.TLS
}

// markStale starts from the hosts that a site has had.
func (c *compiler) markStale(name string, stale staleSites) {
	if _, marked := stale[name]; marked {
		return
	}
	stale[name] = nil
	if s := c.sites.Get(name); s != nil {
		for _, h := range s.hosts {
			stale[name] = append(stale[name], h.hostSource)
		}
	}
}

func (c *compiler) markUsers(of dependency, stale staleSites) {
	for name := range c.users[of] {
		c.markStale(name, stale)
	}
}

func (c *compiler) updateCertificates(patch routetable.MapPatch[routetable.Certificate], stale staleSites) (warnings []string) {
	for key, source := range patch.Set {
		if len(source.Chain) == 0 {
			continue
		}
		pair, err := tls.X509KeyPair(source.Chain, source.Key)
		if err != nil { // the previous one stays
			warnings = append(warnings, fmt.Sprintf("certificate %s: %v", key, err))
			continue
		}
		c.certificates[key] = &pair
		c.markUsers(dependency{onCertificate, key}, stale)
	}
	for _, key := range patch.Removed {
		delete(c.certificates, key)
		c.markUsers(dependency{onCertificate, key}, stale)
	}
	return warnings
}

// updateBackends changes endpoints in place. A site only knows whether a backend exists, and whether it is served.
func (c *compiler) updateBackends(patch routetable.MapPatch[routetable.Backend], stale staleSites) {
	for key, source := range patch.Set {
		b := c.backends.Get(key)
		isNew, wasServed := b == nil, b.isServed()
		if isNew {
			b = &backend{key: key}
			c.backends.Set(key, b)
		}
		b.update(source)
		if isNew || wasServed != b.isServed() {
			c.markUsers(dependency{onBackend, key}, stale)
		}
	}
	for _, key := range patch.Removed {
		c.backends.Delete(key)
		c.markUsers(dependency{onBackend, key}, stale)
	}
}

func (c *compiler) updateHosts(old *routetable.Table, patch *routetable.Patch, stale staleSites) {
	for i, runs := range patch.Hosts {
		l := &patch.Rest.Listeners[i]
		address := ListenAddress(l)
		drop := func(key routetable.HostKey) {
			c.markStale(key.Name, stale)
			stale[key.Name] = slices.DeleteFunc(stale[key.Name], func(h hostSource) bool { return h.listener == address && h.Key() == key })
		}
		for h := range patch.DroppedHosts(old, i) {
			drop(h.Key())
		}
		for _, run := range runs {
			for _, h := range run.New {
				key := h.Key()
				drop(key)
				stale[key.Name] = append(stale[key.Name], hostSource{Host: h, listener: address, tls: l.TLS})
			}
		}
	}
}

// replaceSite returns the previous site, which is empty if there was none. A site without hosts is removed.
func (c *compiler) replaceSite(name string, hosts []hostSource) *compiledSite {
	previous := c.sites.Get(name)
	if previous == nil {
		previous = &compiledSite{}
	}
	for _, d := range previous.dependencies {
		delete(c.users[d], name)
	}
	c.countPassthroughs(previous, -1)
	c.sites.Delete(name)
	delete(c.warnings, name)
	if len(hosts) == 0 {
		return previous
	}
	s := c.compileSite(name, hosts, previous)
	c.sites.Set(name, s)
	c.countPassthroughs(s, 1)
	return previous
}

func (c *compiler) countPassthroughs(s *compiledSite, sign int) {
	for _, h := range s.hosts {
		if h.passthrough != nil {
			c.passthroughs[h.listener] += sign
		}
	}
}

// dropUnused forgets what only a replaced site has used.
func (c *compiler) dropUnused(s *compiledSite) {
	for _, d := range s.dependencies {
		if len(c.users[d]) > 0 {
			continue
		}
		delete(c.users, d)
		switch d.kind {
		case onCounters:
			delete(c.counters, d.key)
		case onPattern:
			delete(c.patterns, d.key)
		}
	}
}
