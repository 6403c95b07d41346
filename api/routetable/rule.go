package routetable

import "time"

// A Rule says what happens to the requests that Match selects. Response comes
// first, then Redirect, then Targets. With none of them the response is 500.
type Rule struct {
	// Route names the rule's object in the access log and in metrics:
	// "Ingress/namespace/name" or "HTTPRoute/namespace/name".
	Route string `json:"route,omitempty"`
	Match Match  `json:"match,omitzero"`

	Response *Response `json:"response,omitempty"`
	Redirect *Redirect `json:"redirect,omitempty"`
	Targets  []Target  `json:"targets,omitempty"`

	RequestHeaders  HeaderChanges `json:"requestHeaders,omitzero"`
	ResponseHeaders HeaderChanges `json:"responseHeaders,omitzero"`
	Rewrite         *Rewrite      `json:"rewrite,omitempty"`

	// Timeout limits the whole exchange, and BackendTimeout each attempt.
	// Either one replaces Limits.ResponseTimeout. Zero: not set. Negative: no timeout at all.
	Timeout        time.Duration `json:"timeout,omitempty"`
	BackendTimeout time.Duration `json:"backendTimeout,omitempty"`
	// These replace those of Limits unless they are zero, and also apply to gRPC.
	ResponseTimeout time.Duration `json:"responseTimeout,omitempty"`
	BodyBytes       int64         `json:"bodyBytes,omitempty"`
}

// A Match selects the requests that meet all its conditions; the zero value selects all.
type Match struct {
	// Path is compared with the request's normalized path: without dot
	// segments and repeated slashes, and percent-decoded on both sides.
	Path     string       `json:"path,omitempty"`
	PathType PathType     `json:"pathType,omitempty"`
	Method   string       `json:"method,omitempty"`
	Headers  []ValueMatch `json:"headers,omitempty"`
	Query    []ValueMatch `json:"query,omitempty"`
}

// PathType says how Match.Path is compared.
type PathType string

const (
	PathPrefix PathType = ""       // by whole segments; a trailing slash is ignored
	PathExact  PathType = "exact"  // byte for byte
	PathRegexp PathType = "regexp" // RE2, against the whole path
)

// A ValueMatch is a condition on a header or a query parameter.
type ValueMatch struct {
	Name   string `json:"name"`
	Value  string `json:"value"`
	Regexp bool   `json:"regexp,omitempty"` // RE2, against the whole value
}

// A Response is a fixed text/plain response, such as that of a refused route.
type Response struct {
	Status int    `json:"status"`
	Body   string `json:"body,omitempty"`
}

// A Redirect is the Gateway API's RequestRedirect. Empty fields keep the request's values.
type Redirect struct {
	// Scheme "https" with nothing else but Port and Status is the redirect to
	// HTTPS. If the rule has Targets too, they get the requests that a trusted
	// proxy received by HTTPS, which would otherwise loop.
	Scheme string `json:"scheme,omitempty"`
	Host   string `json:"host,omitempty"`
	// Port zero is the default port of Scheme, or without one the listener's port.
	Port   uint16       `json:"port,omitempty"`
	Path   *PathRewrite `json:"path,omitempty"`
	Status int          `json:"status,omitempty"` // 302 if zero
}

// A Rewrite is the Gateway API's URLRewrite.
type Rewrite struct {
	Host string       `json:"host,omitempty"`
	Path *PathRewrite `json:"path,omitempty"`
}

// A PathRewrite replaces the whole path, or with Prefix the part that Match.Path matched.
type PathRewrite struct {
	Value  string `json:"value"`
	Prefix bool   `json:"prefix,omitempty"`
}

// HeaderChanges is the Gateway API's header modifier.
type HeaderChanges struct {
	Set    []Header `json:"set,omitempty"`
	Add    []Header `json:"add,omitempty"`
	Remove []string `json:"remove,omitempty"`
}

// A Header is one name and value.
type Header struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// A Target gets a part of a rule's requests in proportion to its Weight.
type Target struct {
	// Backend is a key of Table.Backends. If it is empty or not there, the
	// reference is invalid, and the response to this part is 500.
	Backend string `json:"backend,omitempty"`
	Weight  uint32 `json:"weight"` // zero: no requests

	RequestHeaders  HeaderChanges `json:"requestHeaders,omitzero"`
	ResponseHeaders HeaderChanges `json:"responseHeaders,omitzero"`
}
