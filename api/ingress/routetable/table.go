// Package routetable is the routing table of the ingress proxy, as plain data.
// The agent derives it from Ingresses, Gateway API objects, EndpointSlices and
// Secrets, and the proxy serves it. A Router chooses the rule for a request.
// The package imports only cowmap and the standard library.
//
// A running proxy meets the tables of a newer agent until it is replaced. So
// fields are only added, and a zero value keeps the earlier behaviour. A field
// of a rule that an earlier proxy must not ignore needs a new RuleLevel. A new
// Version would leave that proxy with its last table, which may protect less.
//
// A table and all that it refers to is immutable once it is handed over.
package routetable

import (
	"net/netip"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
)

// Version is the newest format. A proxy refuses a table with a higher one,
// and keeps serving the last table that it understood.
const Version = 1

// NoRoute is part of the proxy's own 404, by which a client tells it from a backend's.
const NoRoute = "No route matches this host and path."

// NeedsPassword is part of the proxy's own 401 in the same way.
const NeedsPassword = "This route needs a user name and a password."

// A Table is everything that the proxy of one node serves.
type Table struct {
	Version   int        `json:"version"`
	Listeners []Listener `json:"listeners,omitempty"` // without any, no port is taken and no proxy runs

	// Certificates and Backends are referred to by key, so each exists once.
	// A key is "namespace/name" of a Secret, or "namespace/name:port" of a Service,
	// to which a route that chooses the protocol adds "/protocol".
	Certificates cowmap.Map[string, Certificate] `json:"certificates,omitzero"`
	Backends     cowmap.Map[string, Backend]     `json:"backends,omitzero"`
	// Passwords are the hashes of each Secret's users, in the formats of htpasswd.
	Passwords cowmap.Map[string, map[string]string] `json:"passwords,omitzero"`

	// Challenges are ACME HTTP-01 responses. Every listener serves them
	// before any rule or redirect. Other tokens are routed as usual.
	Challenges []Challenge `json:"challenges,omitempty"`

	// TrustedProxies may send Forwarded, X-Forwarded-* and X-Real-IP. The
	// proxy replaces those headers in the requests of all other clients.
	TrustedProxies []netip.Prefix `json:"trustedProxies,omitempty"`
	// ProxyProtocolFrom may start a connection with a PROXY protocol header.
	ProxyProtocolFrom []netip.Prefix `json:"proxyProtocolFrom,omitempty"`

	Limits      Limits `json:"limits,omitzero"`
	NoAccessLog bool   `json:"noAccessLog,omitempty"`
}

// A Listener is one TCP port. No two have the same Address and Port.
//
// The most specific Host that matches a request gets it: the exact name, then
// the longest wildcard, then "". Its first matching Rule applies. If none
// matches, the response is 404, unless the Host has Fallthrough.
type Listener struct {
	Address netip.Addr `json:"address,omitzero"` // zero: all addresses of the node
	Port    uint16     `json:"port"`
	TLS     bool       `json:"tls,omitempty"`
	// Optional says that no object has asked for the port. It is left to any other program that has it.
	Optional bool `json:"optional,omitempty"`
	// Hosts are shared by consecutive tables. Diff compares only their addresses.
	Hosts []*Host `json:"hosts,omitempty"`
}

// A Host is a virtual host.
type Host struct {
	// Name is in lower case: "shop.example.com", "*.example.com", or "" for any.
	Name string `json:"name,omitempty"`
	// SingleLabel makes the wildcard match exactly one label, as in an
	// Ingress. Otherwise it matches one or more, as in the Gateway API.
	// A listener may have both forms of a name; this one is the more specific.
	SingleLabel bool `json:"singleLabel,omitempty"`
	// Fallthrough passes a request that no rule matches to the next less specific Host.
	Fallthrough bool `json:"fallthrough,omitempty"`
	// RedirectFallthrough redirects such a request to HTTPS, if it would reach a backend by plain HTTP.
	RedirectFallthrough bool `json:"redirectFallthrough,omitempty"`
	// Placeholder gives a Host without Certificates a self-signed one that is valid for no name.
	Placeholder bool `json:"placeholder,omitempty"`
	// Certificates are keys of Table.Certificates, for a TLS listener. The
	// handshake uses the most specific Host for the server name that has any,
	// and of those the first that the client supports. Without one it fails.
	Certificates []string `json:"certificates,omitempty"`
	Rules        []Rule   `json:"rules,omitempty"` // in order of precedence
	// Passthrough takes the TLS connections for whose server name this is the most specific Host.
	Passthrough *Passthrough `json:"passthrough,omitempty"`
}

// A Passthrough sends connections to a backend that ends TLS itself.
type Passthrough struct {
	Route   string `json:"route"`
	Backend string `json:"backend"`
	Sources `json:"sources,omitzero"`
}

// A Certificate is the content of a TLS Secret, in PEM.
type Certificate struct {
	Chain []byte `json:"chain"`
	Key   []byte `json:"key"`
}

// A Challenge is the response to GET /.well-known/acme-challenge/<Token> for Host.
type Challenge struct {
	Host     string `json:"host"`
	Token    string `json:"token"`
	Response string `json:"response"`
}

// Protocol is what the proxy speaks to a backend.
type Protocol string

const (
	HTTP1 Protocol = ""      // HTTP/1.1, with WebSocket; gRPC requests use H2C
	H2C   Protocol = "h2c"   // HTTP/2 without TLS
	HTTPS Protocol = "https" // TLS without verification, since endpoints have no names; HTTP/2 if offered
)

// A Backend is one port of a Service.
type Backend struct {
	Protocol  Protocol   `json:"protocol,omitempty"`
	Endpoints []Endpoint `json:"endpoints,omitempty"`
}

// An Endpoint has the conditions of an EndpointSlice's endpoint.
//
// New requests go to Ready endpoints; if there is none, to those that are
// Serving and Terminating; otherwise the response is 503. Requests in flight
// stay on an endpoint that is Terminating. If it is neither Ready nor
// Terminating, or has left the table, then idempotent requests that still wait
// for its response are sent to another. So list terminating endpoints too.
type Endpoint struct {
	Address     netip.AddrPort `json:"address"`
	Ready       bool           `json:"ready,omitempty"`
	Serving     bool           `json:"serving,omitempty"`
	Terminating bool           `json:"terminating,omitempty"`
}

// Limits protect the proxy from its clients. Zero selects the default.
type Limits struct {
	HeaderBytes          int           `json:"headerBytes,omitempty"`          // 64 KiB
	BodyBytes            int64         `json:"bodyBytes,omitempty"`            // 1 GiB; negative: unlimited. gRPC streams are exempt
	HeaderTimeout        time.Duration `json:"headerTimeout,omitempty"`        // 10 s for the handshake and the request's header
	StallTimeout         time.Duration `json:"stallTimeout,omitempty"`         // 60 s in which a client sends or reads nothing of a body
	ResponseTimeout      time.Duration `json:"responseTimeout,omitempty"`      // 60 s from the end of a request to the response's header
	ConnectionsPerClient int           `json:"connectionsPerClient,omitempty"` // 1,024 for an IPv4 address or IPv6 /64
	RequestsPerClient    int           `json:"requestsPerClient,omitempty"`    // 1,024 in flight
}
