package ingress

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// virtualHost is the sites of one host name on one port.
type virtualHost struct {
	sites []*site
	// authors are the namespaces of its rules.
	authors []string
	// closed is set once it refuses all requests for an object that exceeds a limit.
	closed bool
}

// listener is the hosts of one port.
type listener map[hostName]*virtualHost

// assemble merges the sites into the table's listeners.
func (b *builder) assemble(owners ownership) {
	// As in ingress-nginx, each Ingress is served by HTTPS too, which a CDN before the cluster may use.
	_, asked := b.tls[PortHTTPS]
	if slices.ContainsFunc(b.out.Ingresses, func(r *IngressReport) bool { return len(r.sites) > 0 }) {
		b.tls[PortHTTPS] = true
	}
	hasTLS := map[uint16]bool{}
	if b.partial {
		hasTLS[PortHTTP], hasTLS[PortHTTPS] = false, true
	}
	maps.Copy(hasTLS, b.tls)
	listeners := map[uint16]listener{}
	for port := range hasTLS {
		listeners[port] = listener{}
	}
	for _, s := range b.sites {
		if l := listeners[s.port]; s.conflict == nil && l != nil {
			l.add(s)
		}
	}
	b.addGuards(listeners)
	b.addDefaultCertificates(listeners, owners)
	listeners[PortHTTPS].followPreferences(owners)
	for _, port := range slices.Sorted(maps.Keys(listeners)) {
		l := listeners[port]
		if hasTLS[port] {
			l.planHandshakes(owners)
		}
		wide := l.hasWideRules()
		if wide {
			l.shield(owners)
		}
		out := routetable.Listener{Port: port, TLS: hasTLS[port], Hosts: make([]*routetable.Host, 0, len(l))}
		out.Optional = port == PortHTTPS && !asked
		for _, name := range slices.SortedFunc(maps.Keys(l), compareHosts) {
			out.Hosts = append(out.Hosts, b.mergeSites(l, name, owners, wide, listeners[PortHTTPS][name].wantsTLS()))
		}
		b.out.Table.Listeners = append(b.out.Table.Listeners, out)
	}
}

func compareHosts(a, b hostName) int {
	if a.name != b.name || a.singleLabel == b.singleLabel {
		return cmp.Compare(a.name, b.name)
	}
	if a.singleLabel {
		return -1
	}
	return 1
}

func (l listener) add(s *site) {
	h := l[s.host]
	if h == nil {
		h = &virtualHost{}
		l[s.host] = h
	}
	h.sites = append(h.sites, s)
	if author := s.object.GetNamespace(); len(s.rules) > 0 && !slices.Contains(h.authors, author) {
		h.authors = append(h.authors, author)
	}
}

// trusted returns the host's owner, and the namespaces of the Gateways that serve it.
func (h *virtualHost) trusted(owner string) []string {
	all := []string{owner}
	for _, s := range h.sites {
		if s.gateway != "" && !slices.Contains(all, s.gateway) {
			all = append(all, s.gateway)
		}
	}
	return all
}

// hasWideRules reports whether a wildcard or the catch-all has any rule.
func (l listener) hasWideRules() bool {
	for name, h := range l {
		if name.name[0] == '*' && len(h.authors) > 0 {
			return true
		}
	}
	return false
}

// shield adds an empty host for each name that has no site on this port, if its requests would
// otherwise reach the wildcard or the catch-all of another namespace.
func (l listener) shield(owners ownership) {
	var exposed []hostName
	for name, trusted := range owners.entitled {
		if l[name] == nil && l.reachesOthers(name, trusted) {
			exposed = append(exposed, name)
		}
	}
	for _, name := range exposed {
		l[name] = &virtualHost{}
	}
}

// reachesOthers reports whether a less specific host has rules of a namespace that is not trusted.
func (l listener) reachesOthers(name hostName, trusted []string) bool {
	for next := range name.wider() {
		if h := l[next]; h != nil && slices.ContainsFunc(h.authors, func(author string) bool { return !slices.Contains(trusted, author) }) {
			return true
		}
	}
	return false
}

// mergeSites merges the sites of a name. wide is hasWideRules, and secure says whether the name asks for TLS
// on the HTTPS port.
func (b *builder) mergeSites(l listener, name hostName, owners ownership, wide, secure bool) *routetable.Host {
	out := &routetable.Host{Name: strings.TrimSuffix(name.name, anyHost), SingleLabel: name.singleLabel}
	isolated := name.name == anyHost || len(l[name].sites) == 0
	var rules []*rule
	redirect := false
	for _, s := range l[name].sites {
		isolated = isolated || s.isolated
		out.Placeholder = out.Placeholder || s.placeholder
		redirect = redirect || s.redirect && secure
		for _, key := range tableKeys(s.certificates) {
			if !slices.Contains(out.Certificates, key) {
				out.Certificates = append(out.Certificates, key)
			}
		}
		for i := range s.rules {
			r := &s.rules[i]
			if s.redirect && secure {
				r = new(*r) // the sites of both ports share their rules
				r.redirectToHTTPS()
			}
			rules = append(rules, r)
		}
	}
	rules = b.orderRules(name, rules)
	for _, r := range rules {
		out.Rules = append(out.Rules, r.Rule)
	}
	out.Passthrough = l[name].passthrough()
	out.Fallthrough = wide && !isolated && !l.reachesOthers(name, l[name].trusted(owners.byName[name.name]))
	out.RedirectFallthrough = out.Fallthrough && redirect
	if slices.Contains(l[name].authors, b.noted) {
		noteOverlaps(name, rules, out.Fallthrough)
	}
	return out
}
