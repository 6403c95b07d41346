package port

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/http2"
)

// These limits apply to the HTTP/2 connection of a client without a certificate.
const (
	anonymousStreams     = 8
	anonymousWindow      = 64 << 10 // of the connection, and of each stream
	anonymousFrameSize   = 16 << 10
	anonymousIdleTimeout = 10 * time.Second
)

// prefaceTimeout is how long a client may take to send the first bytes of HTTP/2.
const prefaceTimeout = 10 * time.Second

// ServeHTTP2 makes an HTTP server serve HTTP/2 on the port's connections. Responses that are
// ready at about the same time are sent together. Otherwise the header and the body of each
// response are sent one by one: two TLS records and two system calls for a few bytes, and the
// client wakes up twice.
//
// A client without a certificate gets few streams and small buffers. All other clients get the limits and
// timeouts of cfg. The order of frames is that of net/http, so cfg.NewWriteScheduler has no effect.
//
// Call ServeHTTP2 after setting srv.Handler, and instead of http2.ConfigureServer. The server's BaseContext
// and ConnContext are called once more for each HTTP/2 connection.
func ServeHTTP2(srv *http.Server, cfg *http2.Server) error {
	if cfg == nil {
		cfg = new(http2.Server)
	}
	if srv.TLSConfig == nil {
		srv.TLSConfig = new(tls.Config)
	}
	for _, protocol := range []string{http2.NextProtoTLS, "http/1.1"} {
		if !slices.Contains(srv.TLSConfig.NextProtos, protocol) {
			srv.TLSConfig.NextProtos = append(srv.TLSConfig.NextProtos, protocol)
		}
	}
	if srv.TLSNextProto == nil {
		srv.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){}
	}
	// The caller may still change srv and cfg until srv begins to serve.
	servers := sync.OnceValue(func() *http2Servers { return newHTTP2Servers(srv, cfg) })
	srv.TLSNextProto[http2.NextProtoTLS] = func(_ *http.Server, conn *tls.Conn, handler http.Handler) {
		servers().serve(conn, handler)
	}
	srv.RegisterOnShutdown(func() { servers().sendGoAway() })
	srv.Handler = refuseUnlimited(cmp.Or[http.Handler](srv.Handler, http.DefaultServeMux))
	return nil
}

// refuseUnlimited refuses HTTP/2 requests that net/http has served past ServeHTTP2.
// Their connections have no limits, and nothing else would show that.
func refuseUnlimited(next http.Handler) http.Handler {
	const message = "this server's HTTP/2 connections lack their limits, because net/http has bypassed port.ServeHTTP2; " +
		"build the server with a version of Go that its README names"
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		negotiated := r.TLS != nil && r.TLS.NegotiatedProtocol == http2.NextProtoTLS
		if negotiated && r.Context().Value(pausableKey{}) == nil {
			w.Header().Set("Connection", "close")
			http.Error(w, message, http.StatusInternalServerError)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// http2Servers serve the HTTP/2 connections of an outer server. They are safe for concurrent use.
//
// An http.Server has one set of limits, and takes only an unwrapped *tls.Conn for TLS. So the outer server hands each
// connection over through TLSNextProto, and an inner server with the client's limits serves the decrypted bytes as
// unencrypted HTTP/2. The outer server still owns the connection: its Shutdown waits for it, and its Close closes it.
type http2Servers struct {
	certified, anonymous *http.Server
}

func newHTTP2Servers(outer *http.Server, cfg *http2.Server) *http2Servers {
	anonymous := &http.HTTP2Config{
		MaxConcurrentStreams:          anonymousStreams,
		MaxReceiveBufferPerConnection: anonymousWindow,
		MaxReceiveBufferPerStream:     anonymousWindow,
		MaxReadFrameSize:              anonymousFrameSize,
	}
	return &http2Servers{
		certified: newInnerServer(outer, mergeConfig(outer.HTTP2, cfg), cmp.Or(cfg.IdleTimeout, outer.IdleTimeout)),
		anonymous: newInnerServer(outer, anonymous, anonymousIdleTimeout),
	}
}

// mergeConfig returns a copy of own, whose unset fields have the values of cfg. own may be nil.
func mergeConfig(own *http.HTTP2Config, cfg *http2.Server) *http.HTTP2Config {
	var c http.HTTP2Config
	if own != nil {
		c = *own
	}
	c.MaxConcurrentStreams = cmp.Or(c.MaxConcurrentStreams, int(cfg.MaxConcurrentStreams))
	c.MaxDecoderHeaderTableSize = cmp.Or(c.MaxDecoderHeaderTableSize, int(cfg.MaxDecoderHeaderTableSize))
	c.MaxEncoderHeaderTableSize = cmp.Or(c.MaxEncoderHeaderTableSize, int(cfg.MaxEncoderHeaderTableSize))
	c.MaxReadFrameSize = cmp.Or(c.MaxReadFrameSize, int(cfg.MaxReadFrameSize))
	c.MaxReceiveBufferPerConnection = cmp.Or(c.MaxReceiveBufferPerConnection, int(cfg.MaxUploadBufferPerConnection))
	c.MaxReceiveBufferPerStream = cmp.Or(c.MaxReceiveBufferPerStream, int(cfg.MaxUploadBufferPerStream))
	c.SendPingTimeout = cmp.Or(c.SendPingTimeout, cfg.ReadIdleTimeout)
	c.PingTimeout = cmp.Or(c.PingTimeout, cfg.PingTimeout)
	c.WriteByteTimeout = cmp.Or(c.WriteByteTimeout, cfg.WriteByteTimeout)
	if c.CountError == nil {
		c.CountError = cfg.CountError
	}
	return &c
}

// MaxHeaderValues is kube-apiserver's limit for a request. Go's default is 500, and a proxy that impersonates a user
// sends one value for each group.
const MaxHeaderValues = 16384

// newInnerServer returns a server for *http2Conn, with the timeouts and hooks of outer.
func newInnerServer(outer *http.Server, limits *http.HTTP2Config, idleTimeout time.Duration) *http.Server {
	inner := &http.Server{
		Handler:                      http.HandlerFunc(serveDecrypted),
		DisableGeneralOptionsHandler: true, // outer decides
		Protocols:                    new(http.Protocols),
		HTTP2:                        limits,
		IdleTimeout:                  idleTimeout,
		ReadHeaderTimeout:            prefaceTimeout,
		ReadTimeout:                  outer.ReadTimeout,
		WriteTimeout:                 outer.WriteTimeout,
		MaxHeaderBytes:               outer.MaxHeaderBytes,
		MaxHeaderValueCount:          outer.MaxHeaderValueCount,
		ErrorLog:                     outer.ErrorLog,
		BaseContext:                  outer.BaseContext,
	}
	inner.Protocols.SetUnencryptedHTTP2(true)
	inner.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		c := conn.(*http2Conn)
		if outer.ConnContext != nil {
			ctx = outer.ConnContext(ctx, c.secure)
		}
		ctx = context.WithValue(ctx, pausableKey{}, c.pausable)
		return context.WithValue(ctx, http2ConnKey{}, c)
	}
	inner.ConnState = func(conn net.Conn, state http.ConnState) {
		c := conn.(*http2Conn)
		switch state {
		case http.StateClosed:
			close(c.ended)
		case http.StateActive, http.StateIdle: // outer reports the other states itself
			if outer.ConnState != nil {
				outer.ConnState(c.secure, state)
			}
		}
	}
	return inner
}

// serve returns when the connection has ended.
func (s *http2Servers) serve(conn *tls.Conn, handler http.Handler) {
	inner := s.certified
	if tracked := trackedConnOf(conn); tracked != nil && tracked.identity == nil {
		inner = s.anonymous
	}
	pausable := &pausableConn{secureConn: conn}
	c := &http2Conn{
		Conn:     NewCoalescingConn(pausable),
		secure:   conn,
		state:    conn.ConnectionState(),
		pausable: pausable,
		handler:  handler,
		ended:    make(chan struct{}),
	}
	listener := &singleListener{conn: c}
	_ = inner.Serve(listener) // it says that the listener has no second connection, or that the server stops
	if listener.accepted {
		<-c.ended
	}
}

// sendGoAway tells all clients to leave, and does not wait for them.
func (s *http2Servers) sendGoAway() {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.certified.Shutdown(ctx) // it says that connections are left, and the outer server waits for those
	_ = s.anonymous.Shutdown(ctx)
}

// http2Conn is the decrypted side of an HTTP/2 connection. It has no method ConnectionState,
// because net/http would then expect to find the protocol by ALPN.
type http2Conn struct {
	net.Conn
	secure   *tls.Conn
	state    tls.ConnectionState
	pausable *pausableConn
	handler  http.Handler  // of the outer server
	ended    chan struct{} // closed when the inner server has closed the connection
}

type http2ConnKey struct{}

// serveDecrypted passes a request of an inner server to the outer server's handler.
func serveDecrypted(w http.ResponseWriter, r *http.Request) {
	growStack()
	c := r.Context().Value(http2ConnKey{}).(*http2Conn)
	r.TLS = &c.state
	c.handler.ServeHTTP(w, r)
}

// singleListener gives one connection to http.Server.Serve, which then returns. So no goroutine outlives
// the connections. Only one goroutine may call Accept.
type singleListener struct {
	conn     net.Conn
	accepted bool
}

// Accept returns the connection once.
func (l *singleListener) Accept() (net.Conn, error) {
	if l.accepted {
		return nil, net.ErrClosed
	}
	l.accepted = true
	return l.conn, nil
}

// Close leaves the connection open.
func (l *singleListener) Close() error { return nil }

// Addr is the connection's local address.
func (l *singleListener) Addr() net.Addr { return l.conn.LocalAddr() }
