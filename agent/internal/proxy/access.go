package proxy

import (
	"net/http"
	"net/netip"
	"strings"

	"github.com/shepherd-project/shepherd/api/routetable"
)

// A denial responds to a request that a check has not admitted. Nil admits it.
type denial func()

func (x *exchange) deny(status int, reason string) denial { return func() { x.fail(status, reason) } }

// admit applies the rule's Access. If it reports false, it has responded.
func (x *exchange) admit() bool {
	a := x.rule.Access
	if a == nil {
		return true
	}
	denied := x.checkLimits(a)
	if denied == nil {
		denied = x.checkClient(a)
	}
	if denied != nil {
		denied()
	}
	return denied == nil
}

func admitsSource(s *routetable.Sources, ip netip.Addr) bool {
	return !prefixes(s.Deny).contain(ip) && (len(s.Allow) == 0 || prefixes(s.Allow).contain(ip))
}

func (x *exchange) checkClient(a *routetable.Access) (denied denial) {
	listed := admitsSource(&a.Sources, x.client.ip)
	if !listed {
		denied = x.deny(http.StatusForbidden, "Your address may not use this route.")
	}
	if !listed && !a.Any || prefixes(a.Deny).contain(x.client.ip) || listed && a.Any && len(a.Allow) > 0 {
		return denied
	}
	if a.Basic != nil {
		denied = x.checkPassword(a.Basic)
		if (denied == nil) == a.Any { // it has decided
			return denied
		}
	}
	if a.External != nil {
		return x.checkExternal(a.External)
	}
	return denied
}

// checkLimits responds with 503, as ingress-nginx does.
func (x *exchange) checkLimits(a *routetable.Access) denial {
	if prefixes(a.Unlimited).contain(x.client.ip) {
		return nil
	}
	within := true
	for _, rate := range a.Rates {
		within = within && x.server.rates.take(rateKey{x.routeClient(), rate}, x.began)
	}
	if within && a.Concurrency > 0 {
		within = x.server.routeRequests.acquire(x.routeClient(), a.Concurrency)
		x.holdsRouteSlot = within
	}
	if within {
		return nil
	}
	x.Header().Set("Retry-After", "1")
	return x.deny(http.StatusServiceUnavailable, "Your address has exceeded the rate limit of this route.")
}

// setIdentity gives the backend the headers of the external authentication, and never the client's own.
func (x *exchange) setIdentity(out http.Header) {
	a := x.rule.Access
	if a != nil && a.Basic != nil {
		delete(out, "Authorization")
	}
	if a == nil || a.External == nil {
		return
	}
	for _, name := range a.External.CopyHeaders {
		removeHeader(out, name)
		if values := x.authHeader.Values(name); x.authorized && len(values) > 0 {
			out.Set(name, strings.Join(values, ", "))
		}
	}
}
