package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/ingress/trial"
)

const (
	// maxSends limits the endpoints that one request may reach, since it may be what crashes them.
	// maxAttempts includes those to which no connection was made.
	maxSends, maxAttempts = 3, 8
	// connectTimeout allows for two lost SYNs. With another endpoint at hand, a probe gives up sooner.
	connectTimeout = 5 * time.Second
	// backendIdleTimeout is below 1 s, the shortest time after which servers close an idle connection. gunicorn does
	// after 2 s. A request that is sent at that moment fails, and only an idempotent one may be repeated.
	backendIdleTimeout = 800 * time.Millisecond
)

var (
	errNoEndpoint = errors.New("no ready endpoint")
	errTimeout    = errors.New("the backend's response timed out")
	errReset      = errors.New("the backend reset the request's stream")
	errLost       = errors.New("the endpoint was lost")
)

// backendKeepAlive ends a response that a lost node has left unfinished, after 25 s.
//
// It needs many probes. A short outage drops some, and the node's return costs more: Linux ignores a probe that
// follows one of package network's wakeups within 500 ms (tcp_invalid_ratelimit).
var backendKeepAlive = net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: time.Second, Count: 15}

// transports are the connection pools for each protocol.
type transports struct{ http1, h2c, https *http.Transport }

func newTransports() transports {
	pool := func() *http.Transport {
		return &http.Transport{
			DialContext: dialForRequest, Protocols: &http.Protocols{}, DisableCompression: true,
			MaxIdleConns: 4096, MaxIdleConnsPerHost: 1024, IdleConnTimeout: backendIdleTimeout,
			TLSHandshakeTimeout: connectTimeout, ExpectContinueTimeout: time.Second, MaxResponseHeaderBytes: 256 << 10,
			// By default, each client that reads slowly could make the proxy hold 4 MiB.
			HTTP2: &http.HTTP2Config{MaxReadFrameSize: 16 << 10, MaxReceiveBufferPerStream: 128 << 10},
		}
	}
	t := transports{pool(), pool(), pool()}
	t.http1.Protocols.SetHTTP1(true)
	t.h2c.Protocols.SetUnencryptedHTTP2(true)
	t.https.Protocols.SetHTTP1(true)
	t.https.Protocols.SetHTTP2(true)
	t.https.TLSClientConfig = &tls.Config{InsecureSkipVerify: true} // an endpoint has no name to verify
	return t
}

// choose returns the pool for a request to a backend. grpc says whether the request is one of gRPC.
func (t *transports) choose(b *backend, out *http.Request, grpc bool) (_ *http.Transport, scheme string) {
	switch protocol := b.set.Load().protocol; {
	case protocol == routetable.HTTPS:
		return t.https, "https"
	case out.Header["Upgrade"] == nil && (protocol == routetable.H2C || grpc):
		return t.h2c, "http"
	}
	return t.http1, "http"
}

// attempt is the sending of a request to one endpoint.
type attempt struct {
	x        *exchange
	endpoint *endpoint
	cancel   context.CancelCauseFunc
	// assignment is nil unless the attempt counts in a comparison.
	assignment *assignment
	// connected: the request may have arrived.
	connected atomic.Bool
	// streamed: a body that is not buffered may have been read.
	streamed atomic.Bool
	// sent: the endpoint has taken the whole request. It is set only for a rule with a SendTimeout.
	sent atomic.Bool
	// final: a request that is not idempotent was sent by HTTP/2.
	final atomic.Bool
	// mayLeave allows an early try. mark is set while TCP may not have acknowledged a GET or a HEAD.
	mayLeave bool
	mark     atomic.Pointer[sendMark]
}

// retrier is the http.RoundTripper that tries one endpoint after another.
type retrier struct{}

func (retrier) RoundTrip(out *http.Request) (*http.Response, error) {
	x := exchangeOf(out.Context())
	err := errNoEndpoint
	for sends := 0; sends < maxSends && len(x.tried) < maxAttempts; {
		e := x.nextEndpoint()
		if e == nil {
			break
		}
		if x.tried = append(x.tried, e); len(x.tried) > 1 {
			x.server.retries.Add(1)
		}
		a := &attempt{x: x, endpoint: e, mayLeave: x.allowsEarlyTry(e)}
		if len(x.tried) == 1 {
			a.assignment = x.assignment
		}
		var response *http.Response
		response, err = a.send(out)
		a.countResult(response, err)
		if err == nil {
			e.responded()
			x.responder = routetable.ByBackend
			if x.checkTimeout > 0 {
				_ = response.Body.Close() // it is not used
				response.Body = http.NoBody
			}
			x.length = response.ContentLength
			x.changeResponse(response, e)
			return response, nil
		}
		if out.Context().Err() != nil || errors.Is(err, errTimeout) {
			break
		}
		leftEarly := errors.Is(err, errSilent)
		if leftEarly {
			x.left = e
			e.probe()
		}
		if a.connected.Load() {
			sends++
		} else if !leftEarly {
			e.failing.Store(true)
		}
		if !a.repeatable() {
			break
		}
	}
	return nil, err
}

// send returns when the response's header has arrived. Its contexts end with the client's request.
func (a *attempt) send(template *http.Request) (*http.Response, error) {
	x := a.x
	ctx, cancel := a.context(template.Context())
	a.cancel = cancel
	if timeout := x.rule.BackendTimeout; timeout > 0 {
		timer := time.AfterFunc(timeout, func() { cancel(errTimeout) })
		context.AfterFunc(ctx, func() { timer.Stop() })
	}
	if a.mayLeave {
		ctx = context.WithValue(ctx, earlyDial{}, a.endpoint)
	}
	transport, scheme := x.server.transports.choose(x.target.backend, template, isGRPC(x.request))
	out := template.WithContext(httptrace.WithClientTrace(ctx, a.trace(transport)))
	u := *template.URL
	u.Scheme, u.Host, out.URL = scheme, a.endpoint.address, &u
	if x.body != nil {
		out.Body, _ = x.body.open() // it never fails
		if x.body.whole {
			out.GetBody = x.body.open
		}
	}
	x.progress.Store(x.now())
	x.setWaiting(a)
	response, err := transport.RoundTrip(out)
	x.setWaiting(nil)
	if cause := context.Cause(ctx); cause != nil { // perhaps just after the response had arrived
		if err == nil {
			_ = response.Body.Close() // it is not used
		}
		return nil, cause
	}
	if err != nil {
		cancel(err)
	}
	return response, err
}

// trace follows the transport, which asks for another connection when it repeats a request itself.
// In HTTP/1 it does so only if that is safe. In HTTP/2 it also does after a PROTOCOL_ERROR.
func (a *attempt) trace(transport *http.Transport) *httptrace.ClientTrace {
	trace := &httptrace.ClientTrace{
		GetConn: func(string) { a.connected.Store(a.final.Load()) },
		GotConn: func(info httptrace.GotConnInfo) {
			conn := tcpBelow(info.Conn)
			a.x.backendConn.Store(conn)
			a.markSend(conn)
			a.connected.Store(true)
			a.streamed.Store(true)
			if a.final.Load() {
				a.cancel(errReset)
			}
		},
	}
	if a.x.rule.SendTimeout != 0 {
		trace.WroteRequest = func(httptrace.WroteRequestInfo) { a.sent.Store(true) }
	}
	if transport != a.x.server.transports.http1 && !idempotent(a.x.request.Method) {
		trace.WroteHeaderField = func(name string, _ []string) {
			if name == ":method" {
				a.final.Store(true)
			}
		}
	}
	return trace
}

// repeatable reports whether the request may go to another endpoint if this attempt fails.
func (a *attempt) repeatable() bool {
	if b := a.x.body; b != nil && !b.whole && a.streamed.Load() {
		return false
	}
	return !a.connected.Load() || idempotent(a.x.request.Method)
}

// idempotent follows RFC 9110, section 9.2.2.
func idempotent(method string) bool {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace, http.MethodPut, http.MethodDelete:
		return true
	}
	return false
}

// watch is called by the watchdog while the attempt has no response. idle is the time without
// progress, and awaitsClient says that the client is the cause.
func (a *attempt) watch(idle time.Duration, awaitsClient bool) {
	x := a.x
	if idle > probeAfter && !awaitsClient {
		a.endpoint.probe()
	}
	if idle > trial.HangTime && !awaitsClient {
		a.countHang()
	}
	if a.endpoint.lost() && a.repeatable() && len(x.tried) < maxSends && x.target.backend.hasOther(exceptLeft(x.tried, x.left)) {
		a.cancel(errLost)
		return
	}
	if a.isUnacknowledged() {
		a.cancel(errSilent)
		return
	}
	timeout := x.responseTimeout()
	if x.rule.SendTimeout != 0 && !a.sent.Load() && !isGRPCStream(x.request) {
		timeout = x.rule.SendTimeout
	}
	if timeout > 0 && idle > timeout && !awaitsClient {
		a.cancel(errTimeout)
	}
}

// responseTimeout limits the wait for a response's header, if it is positive. A gRPC stream has no
// default, because it may send its header with its first message.
func (x *exchange) responseTimeout() time.Duration {
	if u := x.rule; u.ResponseTimeout != 0 || u.Timeout != 0 || u.BackendTimeout != 0 || isGRPC(x.request) {
		return u.ResponseTimeout
	}
	return x.routes.limits.ResponseTimeout
}
