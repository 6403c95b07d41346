package proxy

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"iter"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/routetable"
)

// routes is a compiled routing table. It is immutable, and a new one replaces it atomically.
// Backends, counters and patterns pass from one to the next.
type routes struct {
	listeners    map[netip.AddrPort]*listener
	certificates map[string]*tls.Certificate
	backends     map[string]*backend
	counters     map[string]*counters
	challenges   map[challengeKey]string
	patterns     map[string]pattern
	passwords    map[string]map[string]string

	trustedProxies, proxyProtocolFrom prefixes
	limits                            routetable.Limits
	accessLog                         bool
	// warnings name the parts of the table that are invalid. The other parts are served.
	warnings []string
}

type challengeKey struct{ host, token string }

type prefixes []netip.Prefix

func (p prefixes) contain(ip netip.Addr) bool {
	return slices.ContainsFunc(p, func(n netip.Prefix) bool { return n.Contains(ip) })
}

type listener struct {
	port uint16
	tls  bool
	// anyPassthrough: the server name must be read before the handshake.
	anyPassthrough bool
	// The keys of the wildcards begin with their dot. The host for any name is exact[""].
	exact, oneLabel, anyLabels map[string]*host
}

type host struct {
	certificates                                  []*tls.Certificate
	rules                                         []*rule
	fallThrough, redirectFallthrough, placeholder bool
	passthrough                                   *routetable.Passthrough
}

// compile builds the routes of a table. A certificate without content is the one of previous.
func compile(t *routetable.Table, previous *routes) *routes {
	r := &routes{
		listeners: map[netip.AddrPort]*listener{}, certificates: map[string]*tls.Certificate{}, backends: map[string]*backend{},
		counters: map[string]*counters{}, challenges: map[challengeKey]string{}, patterns: map[string]pattern{}, passwords: t.Passwords,
		trustedProxies: t.TrustedProxies, proxyProtocolFrom: t.ProxyProtocolFrom, limits: withDefaults(t.Limits), accessLog: !t.NoAccessLog,
	}
	r.addCertificates(t.Certificates, previous.certificates)
	for key, b := range t.Backends {
		r.backends[key] = cmp.Or(previous.backends[key], &backend{key: key})
		r.backends[key].update(b)
	}
	for _, c := range t.Challenges {
		r.challenges[challengeKey{c.Host, c.Token}] = c.Response
	}
	r.countersFor("", previous)
	for i := range t.Listeners {
		l := &t.Listeners[i]
		r.listeners[ListenAddress(l)] = r.compileListener(l, previous)
	}
	return r
}

// ListenAddress returns the address of a listener. That for all addresses is [::].
func ListenAddress(l *routetable.Listener) netip.AddrPort {
	if !l.Address.IsValid() || l.Address.IsUnspecified() {
		return netip.AddrPortFrom(netip.IPv6Unspecified(), l.Port)
	}
	return netip.AddrPortFrom(l.Address.Unmap(), l.Port)
}

func withDefaults(l routetable.Limits) routetable.Limits {
	return routetable.Limits{
		HeaderBytes: cmp.Or(max(l.HeaderBytes, 0), 64<<10), BodyBytes: cmp.Or(l.BodyBytes, 1<<30),
		HeaderTimeout: cmp.Or(max(l.HeaderTimeout, 0), 10*time.Second), StallTimeout: cmp.Or(max(l.StallTimeout, 0), time.Minute),
		ResponseTimeout:      cmp.Or(l.ResponseTimeout, time.Minute),
		ConnectionsPerClient: cmp.Or(max(l.ConnectionsPerClient, 0), 1024), RequestsPerClient: cmp.Or(max(l.RequestsPerClient, 0), 1024),
	}
}

func (r *routes) addCertificates(all map[string]routetable.Certificate, previous map[string]*tls.Certificate) {
	for key, c := range all {
		parsed := previous[key] // it also stays if its replacement is invalid
		if len(c.Chain) > 0 {
			if pair, err := tls.X509KeyPair(c.Chain, c.Key); err != nil {
				r.warnings = append(r.warnings, fmt.Sprintf("certificate %s: %v", key, err))
			} else {
				parsed = &pair
			}
		}
		if parsed != nil {
			r.certificates[key] = parsed
		}
	}
}

func (r *routes) countersFor(route string, previous *routes) *counters {
	c := cmp.Or(r.counters[route], previous.counters[route])
	if c == nil {
		c = &counters{}
	}
	r.counters[route] = c
	return c
}

type pattern struct {
	regexp *regexp.Regexp
	err    error
}

// regexpFor compiles an expression for whole values, once for all hosts and tables that have it.
func (r *routes) regexpFor(expression string, previous *routes) (*regexp.Regexp, error) {
	p := cmp.Or(r.patterns[expression], previous.patterns[expression])
	if p == (pattern{}) {
		p.regexp, p.err = regexp.Compile(`^(?:` + expression + `)$`)
	}
	r.patterns[expression] = p
	return p.regexp, p.err
}

func (r *routes) compileListener(from *routetable.Listener, previous *routes) *listener {
	l := &listener{port: from.Port, tls: from.TLS, exact: map[string]*host{}, oneLabel: map[string]*host{}, anyLabels: map[string]*host{}}
	compileRegexp := func(expression string) (*regexp.Regexp, error) { return r.regexpFor(expression, previous) }
	for _, h := range from.Hosts {
		name, wildcard := strings.CutPrefix(h.Name, "*")
		hosts := l.exact
		if wildcard && h.SingleLabel {
			hosts = l.oneLabel
		} else if wildcard {
			hosts = l.anyLabels
		}
		compiled := &host{fallThrough: h.Fallthrough, redirectFallthrough: h.RedirectFallthrough, placeholder: h.Placeholder}
		hosts[name] = compiled
		if h.Passthrough != nil && l.tls {
			compiled.passthrough, l.anyPassthrough = h.Passthrough, true
			r.countersFor(h.Passthrough.Route, previous)
		}
		for _, key := range h.Certificates {
			if c := r.certificates[key]; c != nil {
				compiled.certificates = append(compiled.certificates, c)
			}
		}
		for i := range h.Rules {
			u, err := compileRule(&h.Rules[i], r.backends, compileRegexp)
			if err != nil {
				r.warnings = append(r.warnings, fmt.Sprintf("%s: %v", u.Route, err))
			}
			u.counters = r.countersFor(u.Route, previous)
			compiled.rules = append(compiled.rules, u)
		}
	}
	return l
}

// listenerAt returns the listener for a connection's local address, or nil.
func (r *routes) listenerAt(local netip.AddrPort) *listener {
	if l := r.listeners[local]; l != nil {
		return l
	}
	return r.listeners[netip.AddrPortFrom(netip.IPv6Unspecified(), local.Port())]
}

// hosts yields those that match a name, the most specific first.
func (l *listener) hosts(name string) iter.Seq[*host] {
	return func(yield func(*host) bool) {
		offer := func(h *host) bool { return h == nil || yield(h) }
		if name != "" && !offer(l.exact[name]) {
			return
		}
		first := true
		for i := 1; i < len(name) && len(name) <= maxHostLength; i++ {
			if name[i] != '.' {
				continue
			}
			if first && !offer(l.oneLabel[name[i:]]) || !offer(l.anyLabels[name[i:]]) {
				return
			}
			first = false
		}
		offer(l.exact[""])
	}
}

// maxHostLength is that of a DNS name. Longer ones match no wildcard, which would cost a lookup per dot.
const maxHostLength = 253

// match returns the rule for a request, or nil, and whether a more specific host requires HTTPS.
func (l *listener) match(x *exchange) (_ *rule, httpsOnly bool) {
	for h := range l.hosts(x.host) {
		for _, u := range h.rules {
			if u.matches(x) {
				return u, httpsOnly
			}
		}
		if !h.fallThrough {
			break
		}
		httpsOnly = httpsOnly || h.redirectFallthrough
	}
	return nil, false
}

// certificate returns the one for a handshake, or nil.
func (l *listener) certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	for h := range l.hosts(strings.ToLower(hello.ServerName)) {
		for _, c := range h.certificates {
			if len(h.certificates) == 1 || hello.SupportsCertificate(c) == nil {
				return c, nil
			}
		}
		if len(h.certificates) > 0 {
			return h.certificates[0], nil // the client then says what is wrong with it
		}
		if h.placeholder {
			return placeholder()
		}
	}
	return nil, nil
}
