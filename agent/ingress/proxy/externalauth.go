package proxy

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// authTimeout limits each attempt to reach the external authentication.
const authTimeout = 15 * time.Second

// checkExternal admits a request only after a 2xx. It follows no redirect.
func (x *accessCheck) checkExternal(a *routetable.ExternalAuth) denial {
	out := x.authRequest(a)
	if x.expanded > maxExpandedBytes {
		return func() { x.expandedTooMuch() }
	}
	response, err := x.askBackend(x.routes.backends.Get(a.Backend), out)
	if err != nil {
		x.failure = "external authentication: " + err.Error()
		return x.broken(http.StatusInternalServerError, "The authentication service cannot be reached.")
	}
	status := response.StatusCode
	x.authHeader, x.authorized = response.Header, status/100 == 2
	switch {
	case x.authorized:
		return nil
	case status == http.StatusUnauthorized && a.SignIn != "":
		return func() { x.redirectTo(a.SignIn, http.StatusFound) }
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		x.Header()["Www-Authenticate"] = response.Header["Www-Authenticate"]
		return x.deny(status, "The authentication service has not admitted the request.")
	}
	x.failure = "external authentication: status " + response.Status
	return x.broken(http.StatusInternalServerError, "The authentication service has failed.")
}

// authRequest has the headers that ingress-nginx and Traefik send, so the client can forge none of them.
func (x *exchange) authRequest(a *routetable.ExternalAuth) *http.Request {
	r := x.request
	out := &http.Request{Method: cmp.Or(a.Method, http.MethodGet), Host: x.expand(a.Host, escapePath), Header: r.Header.Clone(), URL: &url.URL{RawQuery: x.expandQuery(a.Query)}}
	setPath(out.URL, a.Path)
	for _, name := range [...]string{"Connection", "Upgrade", "Keep-Alive", "Te", "Trailer", "Content-Length", "Expect", "Proxy", "Proxy-Connection", "Proxy-Authorization"} {
		delete(out.Header, name)
	}
	for _, name := range a.CopyHeaders {
		if name := http.CanonicalHeaderKey(name); name != "Authorization" && name != "Cookie" {
			removeHeader(out.Header, name) // a service that echoes it would confirm it
		}
	}
	x.setForwardingHeaders(out.Header)
	uri := x.requestURI()
	setHeaders(out, []routetable.Header{
		{Name: "X-Original-URL", Value: x.client.scheme() + "://" + r.Host + uri}, {Name: "X-Original-URI", Value: uri}, {Name: "X-Original-Method", Value: r.Method},
		{Name: "X-Forwarded-Host", Value: r.Host}, {Name: "X-Forwarded-Uri", Value: uri}, {Name: "X-Forwarded-Method", Value: r.Method},
		{Name: "X-Forwarded-For", Value: x.client.ip.String()}, {Name: "X-Scheme", Value: x.client.scheme()}, {Name: "X-Auth-Request-Redirect", Value: uri},
	})
	setHeaders(out, x.expandHeaders(a.SetHeaders))
	return out
}

// askBackend tries up to maxSends endpoints, and returns a response without its body.
func (x *exchange) askBackend(b *backend, out *http.Request) (response *http.Response, err error) {
	err = errNoEndpoint
	for tried := []*endpoint(nil); b != nil && err != nil && len(tried) < maxSends && x.request.Context().Err() == nil; {
		e := b.pick(tried)
		if e == nil {
			break
		}
		tried = append(tried, e)
		response, err = x.askEndpoint(b, e, out)
	}
	return response, err
}

func (x *exchange) askEndpoint(b *backend, e *endpoint, template *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithTimeout(x.request.Context(), authTimeout)
	defer cancel()
	defer time.AfterFunc(probeAfter, e.probe).Stop() // later requests avoid a lost endpoint
	out := template.Clone(ctx)
	transport, scheme := x.server.transports.choose(b, out, false)
	out.URL.Scheme, out.URL.Host = scheme, e.address
	response, err := transport.RoundTrip(out)
	if err != nil {
		e.probe()
		return nil, err
	}
	e.responded()
	// Reading a short body keeps the connection. The status alone decides.
	if n := response.ContentLength; n > 0 && n <= bufferSize {
		_, _ = io.Copy(io.Discard, response.Body)
	}
	_ = response.Body.Close()
	return response, nil
}

// addAuthCookies passes on the cookies with which the external authentication renews a login.
func (x *exchange) addAuthCookies(h http.Header, status int) {
	for _, check := range x.checks {
		cookies := check.authHeader["Set-Cookie"]
		if len(cookies) > 0 && (status < http.StatusBadRequest || check.access.External.AlwaysSetCookie) {
			h["Set-Cookie"] = append(h["Set-Cookie"], cookies...)
		}
	}
}
