package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

const (
	// CheckTimeout is how long a backend may take to respond to a check.
	CheckTimeout      = 5 * time.Second
	maxCheckRedirects = 3
	maxProbeToken     = 32
	probeUserAgent    = "shepherd-probe"
)

var errNoRule = errors.New("the proxy has no route")

// checkPeer is the client IP that a backend is told. It is the dummy address of RFC 7600, because
// applications trust loopback and private ones.
var checkPeer = netip.AddrFrom4([4]byte{192, 0, 0, 8})

// probeToken returns "" unless the request calls itself a probe. Anybody may, so that opens nothing.
func (x *exchange) probeToken() string {
	if values := x.request.Header[routetable.HeaderProbe]; len(values) == 1 && len(values[0]) <= maxProbeToken {
		return values[0]
	}
	return ""
}

// nameResponder tells a probe who has made the response.
func (x *exchange) nameResponder(h http.Header) {
	if token := x.probeToken(); token != "" {
		h.Set(routetable.HeaderProbe, string(cmp.Or(x.responder, routetable.ByProxy))+" "+token)
	}
	if x.asksToStop() {
		h.Set(routetable.HeaderStop, "true")
	}
}

func (x *exchange) asksToStop() bool {
	return x.probeToken() != "" && x.request.Header[routetable.HeaderStop] != nil
}

// stopProbe responds to a probe that guards have admitted, if it has asked to pass none. It reports whether it has.
func (x *exchange) stopProbe() bool {
	if len(x.checks) == 0 || !x.asksToStop() {
		return false
	}
	x.responder = routetable.ByGuard
	x.Header().Set("Cache-Control", "no-store") // anybody may send such a request through a CDN
	x.respond(routetable.StatusAdmitted, "The guards admit this probe. It was not sent to the application.\n")
	return true
}

// check tries a backend, and follows its redirects as far as no guard covers them. An error says nothing about the backend.
func (s *Server) check(c *routetable.Check) (*routetable.CheckResult, error) {
	return s.checkPinned(c, nil)
}

// checkPinned is check for the pods of one revision, or for any if to is nil.
func (s *Server) checkPinned(c *routetable.Check, to *pin) (_ *routetable.CheckResult, err error) {
	defer func() { // as net/http does for a visitor: one request must not end the proxy
		if cause := recover(); cause != nil {
			err = fmt.Errorf("check %s: panic: %v", c.URL, cause)
			s.log.error(err.Error())
		}
	}()
	target, err := url.Parse(c.URL)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	status, location, err := s.checkURL(c.Route, target, c.Named, to, CheckTimeout)
	if err != nil {
		return nil, err
	}
	for range maxCheckRedirects {
		next, err := target.Parse(location)
		if err != nil || location == "" || status/100 != 3 || next.Hostname() != target.Hostname() {
			break
		}
		target.Path, target.RawPath, target.RawQuery = next.Path, next.RawPath, next.RawQuery
		left := max(CheckTimeout-time.Since(began), time.Millisecond)
		nextStatus, nextLocation, err := s.checkURL(c.Route, target, routetable.NamedPath{}, to, left)
		if errors.Is(err, errNoRule) {
			return &routetable.CheckResult{Status: http.StatusNotFound, Took: time.Since(began), NoRoute: true}, nil
		}
		if err != nil || nextStatus == routetable.StatusConnected {
			break // its target may not be requested, and the redirect was a response of the application
		}
		status, location = nextStatus, nextLocation
	}
	return &routetable.CheckResult{Status: status, Took: time.Since(began)}, nil
}

// checkURL sends at most one request, and only to a backend of the route's own namespace.
func (s *Server) checkURL(route string, target *url.URL, named routetable.NamedPath, only *pin,
	timeout time.Duration) (status int, location string, err error) {
	routes := s.routes.Load()
	local, l := routes.listenerFor(target)
	if l == nil {
		return 0, "", fmt.Errorf("the proxy has no listener for %s", target)
	}
	if to := l.passthrough(hostName(target.Host)); to != nil && to.Route == route {
		// The backend may want a client certificate, or speak another protocol.
		return checkConnection(routes.backends.Get(to.Backend), timeout), "", nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ctx = context.WithValue(ctx, connKey{}, &conn{server: s, local: local, peer: checkPeer})
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return 0, "", err
	}
	r.RequestURI = r.URL.RequestURI()
	r.Header.Set("User-Agent", probeUserAgent)
	r.Header.Set(routetable.HeaderProbe, "check")
	x := s.newExchange(&statusWriter{header: http.Header{}}, r)
	defer x.stopWatchdog()
	x.checkTimeout = timeout
	x.pin = only
	status, err = x.serveCheck(l, namespaceOfRoute(route), named)
	return status, x.Header().Get("Location"), err
}

func (x *exchange) serveCheck(l *listener, namespace string, named routetable.NamedPath) (status int, err error) {
	var choice routetable.Choice
	var valid bool
	if x.path, valid = normalize(x.request.URL); valid {
		choice = l.choose(x)
	}
	if x.rule == nil {
		return 0, fmt.Errorf("%w for %s", errNoRule, x.request.URL)
	}
	if namespaceOfRoute(x.rule.Route) != namespace {
		return 0, fmt.Errorf("the proxy does not send %s to the namespace %s", x.request.URL, namespace)
	}
	x.client.https = l.tls || x.rule.Redirect != nil
	switch {
	case x.rule.Response != nil && routetable.IsError(x.rule.Response.Status):
		return x.rule.Response.Status, nil
	case x.rule.Response != nil, x.rule.Location != nil, x.redirects():
		return 0, fmt.Errorf("the proxy sends %s to no backend", x.request.URL)
	case slices.ContainsFunc(append(choice.Guards, choice.Rule), x.routes.admitsNobody):
		return http.StatusServiceUnavailable, nil
	case named.Unnamed, (x.rule.Access != nil || len(choice.Guards) > 0) && !named.URL:
		return x.checkGuarded(named), nil
	}
	x.forward()
	if x.responder != routetable.ByBackend && !routetable.IsError(x.status) {
		return 0, errors.New("the proxy has rejected the request: " + x.failure)
	}
	return x.status, nil
}

func namespaceOfRoute(route string) string {
	_, rest, _ := strings.Cut(route, "/")
	namespace, _, _ := strings.Cut(rest, "/")
	return namespace
}

// admitsNobody finds a broken guard that an allow list before it hides from probes.
func (r *routes) admitsNobody(rule *routetable.Rule) bool {
	a := rule.Access
	switch {
	case a == nil, a.Any:
		return false
	case a.Basic != nil && len(r.passwords.Get(a.Basic.Passwords)) == 0:
		return true
	case a.External == nil:
		return false
	}
	auth := r.backends.Get(a.External.Backend)
	return auth == nil || len(auth.set.Load().usable) == 0
}

// listenerFor returns a listener on the port of a URL, or nil.
func (r *routes) listenerFor(u *url.URL) (netip.AddrPort, *listener) {
	port := cmp.Or(u.Port(), "80")
	if u.Scheme == "https" {
		port = cmp.Or(u.Port(), "443")
	}
	for address, l := range r.listeners {
		if strconv.Itoa(int(l.port)) == port {
			return address, l
		}
	}
	return netip.AddrPort{}, nil
}

// statusWriter drops a response, whose status the exchange keeps.
type statusWriter struct{ header http.Header }

func (w *statusWriter) Header() http.Header         { return w.header }
func (w *statusWriter) WriteHeader(int)             {}
func (w *statusWriter) Write(p []byte) (int, error) { return len(p), nil }
