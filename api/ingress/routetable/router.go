package routetable

import (
	"iter"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// A Router chooses the rule for each request to one listener. It is the only place where that
// happens. It does no I/O, and is safe for concurrent use.
type Router struct {
	// find returns nil for a host that the listener lacks.
	find func(HostKey) *HostMatcher
}

// A HostKey identifies a Host of a listener.
type HostKey struct {
	// Name is that of the Host without its star, so that of a wildcard begins with a dot.
	Name                  string
	wildcard, singleLabel bool
}

// Key returns what a Router finds the host by.
func (h *Host) Key() HostKey {
	name, wildcard := strings.CutPrefix(h.Name, "*")
	return HostKey{Name: name, wildcard: wildcard, singleLabel: wildcard && h.SingleLabel}
}

// A HostMatcher is a Host that is prepared for a Router. It is immutable.
type HostMatcher struct {
	host     *Host
	matchers []matcher
	invalid  map[*Rule]error
}

// A Request is what a Router needs to know of one.
type Request struct {
	// Host is in lower case, and has no port. Authority is the Host header as the client sent it.
	Host, Authority string
	// Path has no dot segments, and is in the form of CleanPath.
	Path     string
	Method   string
	Header   map[string][]string // by canonical name
	RawQuery string
	// Query is set by Choose if a rule has read a parameter.
	Query url.Values
}

// A Choice says what happens to a request. Its rules are those of the Router's listener.
type Choice struct {
	// Rule gets the request. If it is nil, the response is 404.
	Rule *Rule
	// Host is the one that has Rule.
	Host *Host
	// Guards are rules of other routes. The request must pass their Access too.
	Guards []*Rule
	// HTTPSOnly is set if a guard or a more specific host requires HTTPS.
	HTTPSOnly bool
}

// NewHostMatcher prepares a host. compile is regexp.Compile, or a cache in front of it.
func NewHostMatcher(host *Host, compile func(string) (*regexp.Regexp, error)) *HostMatcher {
	h := &HostMatcher{host: host}
	for i := range host.Rules {
		m, err := newMatcher(&host.Rules[i], compile)
		if err != nil {
			if h.invalid == nil {
				h.invalid = map[*Rule]error{}
			}
			h.invalid[m.rule] = err
		}
		h.matchers = append(h.matchers, m)
	}
	return h
}

// Err returns why a rule's Match is invalid, or nil. Such a rule is chosen for whatever its valid
// conditions select, and must not be served. To skip it could send those requests to a less protected route.
func (h *HostMatcher) Err(rule *Rule) error { return h.invalid[rule] }

// NewRouter prepares all hosts of a listener. compile is as for NewHostMatcher.
func NewRouter(l *Listener, compile func(string) (*regexp.Regexp, error)) *Router {
	hosts := make(map[HostKey]*HostMatcher, len(l.Hosts))
	for _, h := range l.Hosts {
		hosts[h.Key()] = NewHostMatcher(h, compile)
	}
	return RouterOver(func(key HostKey) *HostMatcher { return hosts[key] })
}

// RouterOver returns a Router for a caller that keeps the prepared hosts from one table to the next.
func RouterOver(find func(HostKey) *HostMatcher) *Router { return &Router{find} }

// Hosts yields the hosts that match a name, the most specific first.
func (r *Router) Hosts(name string) iter.Seq[*Host] {
	return func(yield func(*Host) bool) {
		r.visitHosts(name, func(h *HostMatcher) bool { return yield(h.host) })
	}
}

// maxHostLength is that of a DNS name. Longer ones match no wildcard, which would cost a lookup per dot.
const maxHostLength = 253

func (r *Router) visitHosts(name string, visit func(*HostMatcher) (goOn bool)) {
	offer := func(key HostKey) bool {
		h := r.find(key)
		return h == nil || visit(h)
	}
	if name != "" && !offer(HostKey{Name: name}) {
		return
	}
	first := true
	for i := 1; i < len(name) && len(name) <= maxHostLength; i++ {
		if name[i] != '.' {
			continue
		}
		if first && !offer(HostKey{Name: name[i:], wildcard: true, singleLabel: true}) {
			return
		}
		if !offer(HostKey{Name: name[i:], wildcard: true}) {
			return
		}
		first = false
	}
	offer(HostKey{})
}

// Choose returns the first rule that matches, and the guards on the way to it.
func (r *Router) Choose(request *Request) Choice {
	var c Choice
	r.visitHosts(request.Host, func(h *HostMatcher) bool {
		for i := range h.matchers {
			m := &h.matchers[i]
			if how := m.match(request); how != noMatch && c.consider(h.host, m.rule, how) {
				return false
			}
		}
		if c.Rule == nil && h.host.RedirectFallthrough {
			c.HTTPSOnly = true
		}
		return h.host.Fallthrough
	})
	if c.Rule == nil {
		return Choice{}
	}
	c.Guards = slices.DeleteFunc(c.Guards, func(guard *Rule) bool { return guard.Route == c.Rule.Route })
	return c
}

// consider adds a rule that matches, and reports whether the choice is complete.
func (c *Choice) consider(host *Host, rule *Rule, how matchResult) bool {
	understood := rule.Level > 0 && rule.Level <= RuleLevel
	switch {
	case rule.Response != nil && !understood:
		c.Rule, c.Host = rule, host
		return true
	case rule.GuardOnly:
		c.addGuard(rule)
		return false
	case c.Rule == nil:
		c.Rule, c.Host = rule, host
	default: // a partial match has taken this rule's request
		c.addGuard(rule)
	}
	return how == fullMatch
}

// addGuard adds one rule of each route, so that a request counts once against its limits.
func (c *Choice) addGuard(rule *Rule) {
	if rule.Access == nil || slices.ContainsFunc(c.Guards, func(other *Rule) bool { return other.Route == rule.Route }) {
		return
	}
	c.Guards = append(c.Guards, rule)
	if rule.Redirect != nil && rule.Redirect.Scheme == "https" {
		c.HTTPSOnly = true
	}
}
