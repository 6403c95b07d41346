package ingress

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/routetable"
)

// precedence orders the kinds of rules.
type precedence int

const (
	challenge precedence = iota // the path of an ACME solver
	wholeHost                   // a refusal that yields to no longer path
	exactPath
	regexpPath
	prefixPath
	defaultBackend
)

// rule is a rule of the table, with what decides its position.
type rule struct {
	routetable.Rule
	object             metav1.Object
	precedence         precedence
	pathLength         int
	refused, protected bool
	bytes              int // what an HTTPRoute's rule costs; see usage
}

func newRule(object metav1.Object, route string, match routetable.Match) rule {
	r := rule{Rule: routetable.Rule{Route: route, Match: match}, object: object, precedence: prefixPath, pathLength: len(match.Path)}
	switch match.PathType {
	case routetable.PathExact:
		r.precedence = exactPath
	case routetable.PathRegexp:
		r.precedence = regexpPath
	default:
		r.pathLength = len(strings.TrimRight(match.Path, "/"))
	}
	if r.isChallenge() && len(match.Path) > len(challengePath) {
		r.precedence = challenge
	}
	return r
}

// compareRules is the order of the Gateway API, which includes that of Ingresses. Of equal matches a
// refused one wins, then a protected one.
func compareRules(a, b rule) int {
	first := func(x, y bool) int {
		if x == y {
			return 0
		} else if x {
			return -1
		}
		return 1
	}
	return cmp.Or(int(a.precedence-b.precedence), b.pathLength-a.pathLength, first(a.Match.Method != "", b.Match.Method != ""),
		len(b.Match.Headers)-len(a.Match.Headers), len(b.Match.Query)-len(a.Match.Query), first(a.refused, b.refused), first(a.protected, b.protected),
		compareAge(a.object, b.object))
}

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
	listeners := map[uint16]listener{}
	for port := range b.tls {
		listeners[port] = listener{}
	}
	for _, s := range b.sites {
		if l := listeners[s.port]; s.conflict == nil && l != nil {
			l.add(s)
		}
	}
	b.addGuards(listeners)
	b.addDefaultCertificates(listeners, owners)
	for _, port := range slices.Sorted(maps.Keys(listeners)) {
		l := listeners[port]
		if b.tls[port] {
			l.planHandshakes(owners)
		}
		wide := l.hasWideRules()
		if wide {
			l.shield(owners)
		}
		out := routetable.Listener{Port: port, TLS: b.tls[port], Hosts: make([]routetable.Host, 0, len(l))}
		for name := range l {
			out.Hosts = append(out.Hosts, l.host(name, owners, wide, listeners[PortHTTPS][name].wantsTLS()))
		}
		slices.SortFunc(out.Hosts, func(a, b routetable.Host) int {
			if c := cmp.Compare(a.Name, b.Name); c != 0 || a.SingleLabel == b.SingleLabel {
				return c
			} else if a.SingleLabel {
				return -1
			}
			return 1
		})
		b.out.Table.Listeners = append(b.out.Table.Listeners, out)
	}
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

// host merges the sites of a name. wide is hasWideRules, and secure says whether the name asks for TLS
// on the HTTPS port.
func (l listener) host(name hostName, owners ownership, wide, secure bool) routetable.Host {
	out := routetable.Host{Name: strings.TrimSuffix(name.name, anyHost), SingleLabel: name.singleLabel}
	isolated := name.name == anyHost || len(l[name].sites) == 0
	var rules []rule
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
		for _, r := range s.rules {
			if s.redirect && secure {
				r.redirectToHTTPS()
			}
			rules = append(rules, r)
		}
	}
	slices.SortStableFunc(rules, compareRules)
	for i := range rules {
		out.Rules = append(out.Rules, rules[i].Rule)
	}
	out.Passthrough = l[name].passthrough()
	out.Fallthrough = wide && !isolated && !l.reachesOthers(name, l[name].trusted(owners.byName[name.name]))
	out.RedirectFallthrough = out.Fallthrough && redirect
	return out
}
