package routetable

import (
	"net/netip"
	"time"
)

// HeaderProbe marks a request as a probe, and has any short token. The proxy treats the request like
// every other. Its response has the same header, with a Responder, a space and the token.
const HeaderProbe = "Shepherd-Probe"

// HeaderStop on a probe asks the proxy to send it through no guard. Where the guards would admit it, the
// response has StatusAdmitted. A proxy that knows this header repeats it in each response to the probe.
const HeaderStop = "Shepherd-Probe-Stop"

const (
	// StatusAdmitted is the guards' response to a probe with HeaderStop that they would have admitted.
	StatusAdmitted = 202
	// StatusConnected is the result of a Check that has only connected to the backend.
	StatusConnected = 101
)

// Responder says who has made a response.
type Responder string

const (
	ByBackend Responder = "backend"
	ByGuard   Responder = "guard" // a password, an allow list, external authentication or a limit
	ByProxy   Responder = "proxy" // a redirect, or an error
)

// Front is what a probe meets before a site's backend, according to the table.
type Front string

const (
	FrontOpen        Front = ""
	FrontRedirect    Front = "redirect" // the site has no backend
	FrontPassthrough Front = "passthrough"
	// With FrontGuard and FrontGuardedPassthrough a probe only connects, because the guard may admit it.
	FrontGuard              Front = "guard"
	FrontGuardedPassthrough Front = "guarded passthrough"
	// FrontUnnamed is an open path other than "/" that the owner has not named for probes. A probe only
	// connects, because a request may have an effect, as for /cron.php.
	FrontUnnamed Front = "unnamed"
	// FrontNamed is a guard before a path that the owner has named for probes.
	FrontNamed Front = "named"
	// FrontNearGuard is an open path of a host that has a guard, to which a redirect may lead.
	FrontNearGuard Front = "near guard"
)

// IsError reports whether a status is a fault of the site. With 501 and 505, a site rejects an odd request.
func IsError(status int) bool { return status >= 500 && status != 501 && status != 505 }

// An agent serves these paths to the servers alone.
const (
	// PathBackendCheck takes a Check as JSON in the parameter "check", and responds with a CheckResult.
	PathBackendCheck = "/ingress/backend-check"
	// PathTraffic responds with a Traffic.
	PathTraffic = "/ingress/traffic"
)

// A Check makes the proxy try the backend to which a route sends a URL. The proxy requests the URL if it has
// no guard and is not Unnamed. Otherwise it requests only the named path, and without one it only connects.
// A Check arrives on the proxy's control socket. No listener accepts one.
type Check struct {
	Route string    `json:"route"`
	URL   string    `json:"url"`
	Named NamedPath `json:"named,omitzero"`
}

// A NamedPath is what the owner of an application lets a Check request.
type NamedPath struct {
	// URL says that an annotation names the path of the Check's URL.
	URL bool `json:"url,omitempty"`
	// Unnamed says that the URL may not be requested even without a guard; see FrontUnnamed.
	Unnamed bool `json:"unnamed,omitempty"`
	// Readiness is the path of the readiness probe of all pods of Backend, a key of Table.Backends.
	Readiness string `json:"readiness,omitempty"`
	Backend   string `json:"backend,omitempty"`
}

// A CheckResult has nothing of the response but its status.
type CheckResult struct {
	Status int           `json:"status"`
	Took   time.Duration `json:"tookNanos"`
	// NoRoute says that the application has redirected to a path for which the proxy has no route.
	NoRoute bool `json:"noRoute,omitempty"`
}

// Traffic is what one proxy has counted since its start.
type Traffic struct {
	// Process changes when the counts begin again.
	Process string        `json:"process"`
	Rules   []RuleTraffic `json:"rules,omitempty"`
}

// RuleKey names the rules of one route for one path, on all listeners.
type RuleKey struct {
	Route string `json:"route"`
	Host  string `json:"host,omitempty"` // as Host.Name
	Path  string `json:"path,omitempty"` // as Match.Path
}

// RuleTraffic counts the requests of visitors. Idle and Failures also cover probes.
type RuleTraffic struct {
	RuleKey
	Requests uint64 `json:"requests,omitempty"`
	Errors   uint64 `json:"errors,omitempty"`
	// Seconds is the sum of the times from a request to the header of its response.
	Seconds float64 `json:"seconds,omitempty"`
	// Idle is the time since the last request that a backend was to get.
	Idle time.Duration `json:"idleNanos"`
	// Visited is the time since a visitor's last success, or 0 if there was none.
	Visited  time.Duration `json:"visitedNanos,omitempty"`
	Failures []Failure     `json:"failures,omitempty"`
	// Recoveries counts the successes of the endpoints in Failures since the rule's last error.
	Recoveries int       `json:"recoveries,omitempty"`
	Screening  Screening `json:"screening,omitzero"`
}

// Screening is what a rule's allow list has done to visitors since it was last changed.
type Screening struct {
	// Admitted says that it has let somebody in. The other fields are zero then.
	Admitted bool   `json:"admitted,omitempty"`
	Refused  uint64 `json:"refused,omitempty"`
	// First and Last are the ages of refusals, and Client is the address of the last one.
	First  time.Duration `json:"firstNanos,omitempty"`
	Last   time.Duration `json:"lastNanos,omitempty"`
	Client netip.Addr    `json:"client,omitzero"`
}

// A Failure is a series of errors from which an endpoint has not recovered.
type Failure struct {
	// Endpoint is an address and port, or "" for the errors of requests that were sent to none.
	Endpoint string `json:"endpoint,omitempty"`
	// Requests and Errors count from the first error. Both are halved when they grow large.
	Requests int `json:"requests"`
	Errors   int `json:"errors"`
	// Periods is how many separate periods of five seconds had an error.
	Periods int `json:"periods"`
	// Status and Age are those of the last error.
	Status int           `json:"status"`
	Age    time.Duration `json:"ageNanos"`
	// Onset is zero if the proxy has an earlier version.
	Onset Onset `json:"onset,omitzero"`
	// Request is a kind of request that has not recovered, such as "POST /orders/*". Other successes do not end the
	// series. It is "" if any success counts.
	Request string `json:"request,omitempty"`
}

// An Onset says how long ago errors began.
type Onset struct {
	// Began is the age of the first error. If the endpoint has replaced others that failed, it is that of theirs.
	Began time.Duration `json:"beganNanos"`
	// Worked is the age of the last success before that, or else of the count itself.
	Worked time.Duration `json:"workedNanos"`
}

// RouteHost is what the proxy knows a site by: a Rule.Route and a host.
type RouteHost struct{ Route, Host string }
