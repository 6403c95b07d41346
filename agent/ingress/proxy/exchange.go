package proxy

import (
	"bufio"
	"cmp"
	"context"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

const (
	// A request's watchdog runs every quickTick at first, when a retry is most useful.
	quickTick, slowTick = 100 * time.Millisecond, time.Second
	quickPhase          = 5 * time.Second
	// probeAfter is how long a request waits before the proxy checks that its endpoint is there.
	probeAfter = 500 * time.Millisecond
	// lingerTimeout is how long the unread rest of a request's body is discarded.
	lingerTimeout = time.Second
)

// exchange is one request and its response, of which it is the http.ResponseWriter. Its fields
// belong to the handler's goroutine, unless they are atomic or below mu.
//
// One timer, the watchdog, enforces the timeouts that depend on progress. Most requests end before
// its first tick. A deadline for each read and write would cost more, above all in HTTP/2.
type exchange struct {
	http.ResponseWriter
	server  *Server
	routes  *routes
	request *http.Request
	conn    *conn
	client  client
	began   time.Time
	host    string
	path    requestPath
	query   url.Values // parsed when a rule needs it
	body    *requestBody

	rule      *rule
	target    *target
	preferred *endpoint // is tried first
	tried     []*endpoint
	left      *endpoint // for an early try, or nil
	holdsSlot bool
	checks    []*accessCheck
	// resumed: the request belongs to a session, which began at sessionStart in Unix seconds.
	resumed      bool
	sessionStart int64

	// These come from templates; see template.go.
	groups     []string
	requestID  string
	expanded   int
	rewritten  *url.URL
	setHeaders []routetable.Header

	// checkTimeout is set for a check, which reads no body of the response.
	checkTimeout time.Duration
	// These are for the comparison of two revisions, and are usually nil.
	pin        *pin
	assignment *assignment

	responder  routetable.Responder // "" for the proxy
	status     int
	written    int64
	length     int64 // of the backend's response, if it is known
	closeAfter bool
	hijacked   bool
	backendEnd *tunnelEnd // after the backend has agreed to an upgrade
	failure    string     // for the access log

	// The times since which a read from the client or a write to it blocks, or zero.
	reading, writing atomic.Int64
	// progress is when the attempt began, or the backend last took a part of the body.
	progress atomic.Int64
	// backendConn is the socket of the last attempt.
	backendConn atomic.Pointer[net.TCPConn]

	mu       sync.Mutex
	watchdog *time.Timer
	finished bool
	waiting  *attempt // for its response's header
}

func (s *Server) newExchange(w http.ResponseWriter, r *http.Request) *exchange {
	x := &exchange{ResponseWriter: w, server: s, routes: s.routes.Load(), request: r, began: time.Now(), host: hostName(r.Host)}
	x.conn = r.Context().Value(connKey{}).(*conn)
	x.client = identify(r, x.conn.peer, x.routes.trustedProxies)
	if r.ContentLength != 0 {
		x.body = &requestBody{x: x, from: r.Body, buffer: buffer{spool: s.spool, client: x.client.ip}}
	}
	if r.ProtoMajor == 1 {
		x.conn.releaseWindow()
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.watchdog = time.AfterFunc(quickTick, x.watch)
	return x
}

// now is the exchange's age in nanoseconds, and never zero.
func (x *exchange) now() int64 { return int64(time.Since(x.began)) + 1 }

// watch is the watchdog's tick.
func (x *exchange) watch() {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.finished {
		return
	}
	now, stall := x.now(), int64(x.routes.limits.StallTimeout)
	control, past := http.NewResponseController(x.ResponseWriter), time.Unix(1, 0)
	// A deadline fails only on a closed connection, on which nothing blocks.
	if since := x.writing.Load(); since != 0 && now-since > stall {
		_ = control.SetWriteDeadline(past)
	}
	since := x.reading.Load()
	if since != 0 && now-since > stall && !isGRPCStream(x.request) {
		x.body.stalled.Store(true)
		_ = control.SetReadDeadline(past)
	}
	if a := x.waiting; a != nil {
		a.watch(time.Duration(now-x.progress.Load()), since != 0)
	}
	if now < int64(quickPhase) {
		x.watchdog.Reset(quickTick)
	} else {
		x.watchdog.Reset(slowTick)
	}
}

func (x *exchange) setWaiting(a *attempt) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.waiting = a
}

func (x *exchange) WriteHeader(status int) {
	if status >= http.StatusOK {
		x.status = status
		h := x.Header()
		x.nameServer(h)
		x.addCORS(h)
		x.setResponseHeaders(h)
		x.addAuthCookies(h, status)
		x.nameResponder(h)
		if x.pin == nil { // no visitor may get that pod
			x.count()
		}
		// Otherwise net/http would wait for the rest of the body before it sends the response.
		unread := x.request.ProtoMajor == 1 && x.body != nil && !x.body.ended.Load()
		if unread || x.closeAfter || x.server.draining.Load() {
			h["Connection"] = []string{"close"}
		}
		if _, ok := h["Content-Type"]; !ok {
			h["Content-Type"] = nil // or net/http would guess one
		}
	}
	x.writing.Store(x.now())
	x.ResponseWriter.WriteHeader(status)
	x.writing.Store(0)
}

func (x *exchange) Write(p []byte) (int, error) {
	x.writing.Store(x.now())
	n, err := x.ResponseWriter.Write(p)
	x.writing.Store(0)
	if x.written += int64(n); err == nil && x.written < x.length {
		err = x.FlushError() // the rest may take long; httputil flushes only if the length is unknown
	}
	return n, err
}

// FlushError is called by http.ResponseController.
func (x *exchange) FlushError() error {
	x.writing.Store(x.now())
	defer x.writing.Store(0)
	return http.NewResponseController(x.ResponseWriter).Flush()
}

// Hijack hands the connection to httputil, after the backend has agreed to an upgrade.
func (x *exchange) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	x.stopWatchdog()
	c, buffered, err := http.NewResponseController(x.ResponseWriter).Hijack()
	if err == nil {
		x.status, x.hijacked = http.StatusSwitchingProtocols, true
		x.count()
	}
	if err == nil && x.backendEnd != nil {
		clientEnd := &tunnelEnd{ReadWriteCloser: c, tcp: x.conn.tcp}
		joinEnds(clientEnd, x.backendEnd, x.routes.limits.StallTimeout)
		c = upgradedConn{c, clientEnd}
	}
	return c, buffered, err
}

func (x *exchange) stopWatchdog() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.finished = true
	x.watchdog.Stop()
}

// finish is deferred by the handler. It also runs when httputil aborts a response with a panic.
func (x *exchange) finish() {
	aborted := recover()
	x.stopWatchdog()
	if !x.hijacked {
		// net/http writes the buffered end of the response after the handler has returned.
		control := http.NewResponseController(x.ResponseWriter)
		_ = control.SetWriteDeadline(time.Now().Add(x.routes.limits.StallTimeout))
		if x.request.ProtoMajor == 1 && x.body != nil && !x.body.ended.Load() {
			// It would also discard the rest of the body, without a timeout. Errors mean that the client is gone.
			_ = control.Flush()
			_ = control.SetReadDeadline(time.Now().Add(lingerTimeout))
			_ = x.request.Body.Close()
		}
	}
	if x.body != nil {
		x.body.buffer.release()
	}
	for _, check := range x.checks {
		if check.holdsRouteSlot {
			x.server.routeRequests.release(check.routeClient())
		}
	}
	if x.holdsSlot {
		x.server.requests.release(x.client.ip)
	}
	if aborted != nil {
		x.failure = cmp.Or(x.failure, "the response was cut off")
		if !x.request.ProtoAtLeast(1, 1) {
			resetConn(x.conn.tcp)
		}
	}
	x.record(time.Since(x.began))
	if aborted != nil {
		panic(aborted)
	}
}

func (x *exchange) record(took time.Duration) {
	counters := x.routes.unrouted
	if x.rule != nil {
		counters = x.rule.counters
	}
	counters.add(x.status, x.written, took)
	if x.routes.accessLog {
		x.server.log.request(x, took)
	}
}

type exchangeKey struct{}

func exchangeOf(ctx context.Context) *exchange { return ctx.Value(exchangeKey{}).(*exchange) }
