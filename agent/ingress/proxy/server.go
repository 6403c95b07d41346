package proxy

import (
	"context"
	"crypto/tls"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// idleTimeout closes a client's unused connection. It exceeds the 60 s of common load balancers,
// so that they close first.
const idleTimeout = 75 * time.Second

// Server serves a routing table on a set of sockets. It is safe for concurrent use.
type Server struct {
	log                   *accessLog
	tls                   *tls.Config
	reverse               *httputil.ReverseProxy
	transports            transports
	connections, requests *limiter
	// wideWindows are the connections that may have the large HTTP/2 window.
	wideWindows      *limiter
	spool            *spool
	rates            rateLimiter
	routeRequests    routeLimiter
	passwords        *passwordChecker
	refused, retries atomic.Uint64
	comparisons      comparisons

	routes   atomic.Pointer[routes]
	front    atomic.Pointer[front]
	draining atomic.Bool
	active   sync.WaitGroup // accept loops and connections

	mu       sync.Mutex
	compiler *compiler
	sockets  map[netip.AddrPort]*net.TCPListener
}

// newServer returns a Server for at most capacity connections, and as many requests in flight.
func newServer(capacity int, accessLog *accessLog) *Server {
	s := &Server{log: accessLog, transports: newTransports(), connections: newLimiter(capacity), requests: newLimiter(capacity)}
	s.wideWindows, s.spool, s.passwords = newLimiter(capacity/connectionsPerWideWindow), newSpool(filepath.Dir(accessLog.path)), newPasswordChecker()
	s.tls = &tls.Config{GetCertificate: s.certificate, MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"}}
	s.reverse = newReverseProxy(log.New(accessLog, "", 0))
	s.compiler = newCompiler()
	s.routes.Store(s.compiler.compile(&routetable.Table{}))
	return s
}

// apply replaces the table and the sockets, and takes ownership of the latter. Connections stay
// open. The warnings name invalid parts of the table.
func (s *Server) apply(table *routetable.Table, sockets []*net.TCPListener) (warnings []string, err error) {
	if table.Version > routetable.Version {
		closeAll(sockets)
		return nil, fmt.Errorf("the routing table has version %d, and this proxy knows only %d", table.Version, routetable.Version)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.compiler.compile(table)
	if f := s.front.Load(); f == nil || f.headerBytes != r.limits.HeaderBytes || f.headerTimeout != r.limits.HeaderTimeout {
		s.front.Store(s.newFront(r.limits))
	}
	s.routes.Store(r)
	s.comparisons.follow(r)
	s.setSocketsLocked(sockets)
	return r.warnings, nil
}

func (s *Server) setSocketsLocked(sockets []*net.TCPListener) {
	if s.draining.Load() {
		closeAll(sockets)
		sockets = nil
	}
	previous := s.sockets
	s.sockets = map[netip.AddrPort]*net.TCPListener{}
	for _, l := range sockets {
		s.sockets[addressOf(l.Addr())] = l
		s.active.Go(func() { s.accept(l) })
	}
	for _, l := range previous { // one that stays is open under its new descriptor
		_ = l.Close()
	}
}

func closeAll(sockets []*net.TCPListener) {
	for _, l := range sockets {
		_ = l.Close() // a listener has nothing to flush
	}
}

// drain stops accepting, and returns a channel that is closed after the last connection.
//
// It closes no idle connection, as http.Server.Shutdown would: the client may be sending a request
// on it. Instead the next response says "Connection: close", which is a GOAWAY in HTTP/2.
func (s *Server) drain() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.draining.Store(true)
	s.setSocketsLocked(nil)
	done := make(chan struct{})
	go func() {
		s.active.Wait()
		close(done)
	}()
	return done
}

// An HTTP/2 upload is as fast as one window in each round trip, and the proxy may have to hold a whole
// window. So only as many connections get the wide one as fit a quarter of the memory.
const (
	narrowWindow, wideWindow = 256 << 10, 1 << 20
	connectionsPerWideWindow = 4 * wideWindow / connectionBytes
	wideWindowsPerClient     = 8
)

// front is an http.Server for each window. A server's limits cannot change while it runs, so other
// limits need another front. The old one keeps its connections.
type front struct {
	headerBytes   int
	headerTimeout time.Duration
	narrow, wide  connQueue
}

// connQueue is the net.Listener that feeds an http.Server.
type connQueue chan net.Conn

func (q connQueue) Accept() (net.Conn, error) { return <-q, nil }
func (q connQueue) Close() error              { return nil }
func (q connQueue) Addr() net.Addr            { return &net.TCPAddr{} }

type connKey struct{}

func (s *Server) newFront(limits routetable.Limits) *front {
	return &front{headerBytes: limits.HeaderBytes, headerTimeout: limits.HeaderTimeout,
		narrow: s.startHTTP(limits, narrowWindow, narrowWindow*3/4), wide: s.startHTTP(limits, wideWindow, wideWindow*15/16)}
}

// startHTTP starts a server. A stream's window is the smaller one, so a blocked stream leaves others some.
func (s *Server) startHTTP(limits routetable.Limits, connectionWindow, streamWindow int) connQueue {
	server := &http.Server{
		Handler: s, Protocols: &http.Protocols{}, ErrorLog: s.reverse.ErrorLog,
		MaxHeaderBytes: limits.HeaderBytes, ReadHeaderTimeout: limits.HeaderTimeout, IdleTimeout: idleTimeout,
		HTTP2: &http.HTTP2Config{MaxReadFrameSize: 16 << 10, MaxReceiveBufferPerConnection: connectionWindow, MaxReceiveBufferPerStream: streamWindow,
			WriteByteTimeout: idleTimeout},
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, connOf(c))
		},
	}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetHTTP2(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	conns := make(connQueue)
	go func() { s.log.error("the HTTP server has stopped: " + server.Serve(conns).Error()) }()
	return conns
}
