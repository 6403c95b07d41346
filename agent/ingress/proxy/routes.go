package proxy

import (
	"cmp"
	"crypto/tls"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// routes is a compiled routing table. It is immutable, and a new one replaces it atomically.
// Both share the sites and the backends that have not changed.
type routes struct {
	listeners  map[netip.AddrPort]*listener
	sites      cowmap.Map[string, *compiledSite] // by routetable.HostKey.Name
	backends   cowmap.Map[string, *backend]
	challenges map[challengeKey]string
	passwords  cowmap.Map[string, map[string]string]
	// unrouted counts the requests that no rule has taken.
	unrouted *counters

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
	router         *routetable.Router
	// address finds the listener's hosts among those of sites.
	address netip.AddrPort
	sites   cowmap.Map[string, *compiledSite]
}

func newListener(from *routetable.Listener, sites cowmap.Map[string, *compiledSite], anyPassthrough bool) *listener {
	l := &listener{port: from.Port, tls: from.TLS, anyPassthrough: anyPassthrough, address: ListenAddress(from), sites: sites}
	l.router = routetable.RouterOver(func(key routetable.HostKey) *routetable.HostMatcher {
		if h := l.host(key); h != nil {
			return h.matcher
		}
		return nil
	})
	return l
}

// host returns nil if the listener has no such host.
func (l *listener) host(key routetable.HostKey) *compiledHost {
	if s := l.sites.Get(key.Name); s != nil {
		for _, h := range s.hosts {
			if h.listener == l.address && h.Key() == key {
				return h
			}
		}
	}
	return nil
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

// listenerAt returns the listener for a connection's local address, or nil.
func (r *routes) listenerAt(local netip.AddrPort) *listener {
	if l := r.listeners[local]; l != nil {
		return l
	}
	return r.listeners[netip.AddrPortFrom(netip.IPv6Unspecified(), local.Port())]
}

// choose finds the rule and the guards for a request.
func (l *listener) choose(x *exchange) routetable.Choice {
	r := x.request
	request := routetable.Request{
		Host: x.host, Authority: r.Host, Path: x.path.decoded, Method: r.Method, Header: r.Header, RawQuery: r.URL.RawQuery,
	}
	choice := l.router.Choose(&request)
	x.rule, x.query = nil, request.Query
	if choice.Rule != nil {
		x.rule = l.host(choice.Host.Key()).rules[choice.Rule]
	}
	return choice
}

// certificate returns the one for a handshake, or nil.
func (l *listener) certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	for h := range l.router.Hosts(strings.ToLower(hello.ServerName)) {
		certificates := l.host(h.Key()).certificates
		for _, c := range certificates {
			if len(certificates) == 1 || hello.SupportsCertificate(c) == nil {
				return c, nil
			}
		}
		if len(certificates) > 0 {
			return certificates[0], nil // the client then says what is wrong with it
		}
		if h.Placeholder {
			return placeholder()
		}
	}
	return nil, nil
}
