// Package port multiplexes a server's protocols on one TLS listener: the API, Raft, links between servers,
// and agents' streams. ALPN selects the protocol, and each protocol requires its own certificate role. The
// port also limits connections, so that clients cannot exhaust the file descriptors that peers and the
// Raft log need.
package port

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// Config is what a Port needs.
type Config struct {
	// Listener is the bound TCP listener. The port owns it from then on.
	Listener net.Listener
	// Source is this server's certificate.
	Source *pki.Source
	// Verifier knows the cluster's CA.
	Verifier *pki.Verifier
	// Approved reports whether the server with this Raft ID may speak Raft
	// and links: it is in the configuration, or its join was approved. Nil
	// trusts every server certificate of the cluster. It is called in every
	// handshake, concurrently, and must be quick.
	Approved func(serverID string) bool
	// HandshakeTimeout limits a connection from its acceptance to the end of
	// its handshake.
	HandshakeTimeout time.Duration
	// MaxAnonymous limits unauthenticated (anonymous) connections, including those in their handshake,
	// which take about 35 KB each. At the limit, the source IP with the most connections loses its oldest
	// one.
	MaxAnonymous int
	// MaxClients limits the connections of clients and agents. If one more comes, it is
	// refused, unless its owner has fewer connections than another one: then that other
	// one loses its newest.
	MaxClients int
	// MaxPerNode limits the connections of one node's agent.
	MaxPerNode int
	// Logger logs refused connections. Nil discards.
	Logger hclog.Logger
	// Registerer takes the port's metrics. Nil: they are not registered.
	Registerer prometheus.Registerer
}

// DefaultConfig returns the default limits.
func DefaultConfig() Config {
	return Config{HandshakeTimeout: 10 * time.Second, MaxAnonymous: 4096, MaxClients: 65536, MaxPerNode: 64}
}

// Validate reports what cannot work.
func (c *Config) Validate() error {
	var errs []error
	if c.Listener == nil || c.Source == nil || c.Verifier == nil {
		errs = append(errs, errors.New("port: listener, certificate source and verifier are needed"))
	}
	if c.HandshakeTimeout <= 0 {
		errs = append(errs, fmt.Errorf("port: handshake timeout %v must be positive", c.HandshakeTimeout))
	}
	for name, n := range map[string]int{"connections without a certificate": c.MaxAnonymous, "clients": c.MaxClients, "connections of a node": c.MaxPerNode} {
		if n <= 0 {
			errs = append(errs, fmt.Errorf("port: %s %d must be positive", name, n))
		}
	}
	return errors.Join(errs...)
}

// Port multiplexes a server's protocols on one TLS listener. ALPN tells the protocols apart, and
// each asks for its own role in the handshake:
//
//	h2, http/1.1, none   API       any; the API decides for each request
//	shepherd-raft/1      Raft      server, in the configuration or approved
//	shepherd-link/1      links     server, in the configuration or approved
//	shepherd-agent/1     streams   agent
//
// Each protocol is handed out as a net.Listener. Close ends all of them.
type Port struct {
	cfg    Config
	logger hclog.Logger
	tls    *tls.Config

	handshakes *handshakeQueue
	limiter    *connLimiter
	logLimit   LogLimit // limits the log lines about refused peers
	revoked    atomic.Pointer[Revoked]

	revokedAdmin atomic.Pointer[func(*x509.Certificate) bool]
	inside       atomic.Pointer[func(netip.Addr) bool]
	agentIPs     sync.Map // node name -> the netip.Addr of its agent's last connection

	api, raft, link, agents *listener

	done   chan struct{}
	once   sync.Once
	err    error // of closing the listener; set before done is closed
	wg     sync.WaitGroup
	mu     sync.Mutex
	active map[net.Conn]struct{} // connections in their handshake
}

// Conn is a connection of a protocol other than the API's: its peer is known.
type Conn struct {
	*tls.Conn
	// Peer is the owner of the certificate, as checked when the connection began.
	Peer pki.Identity
}

// PeerID is the Raft ID of a server.
func (c *Conn) PeerID() string { return c.Peer.Name }

// New checks the configuration and begins to accept connections.
func New(cfg Config) (*Port, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	logger := cfg.Logger.Named("port")
	limiter, err := newConnLimiter(&cfg, logger)
	if err != nil {
		return nil, err
	}
	p := &Port{
		cfg: cfg, logger: logger, limiter: limiter,
		// The other half of the cores is left for established connections.
		handshakes: newHandshakeQueue((runtime.GOMAXPROCS(0) + 1) / 2),
		done:       make(chan struct{}), active: map[net.Conn]struct{}{},
	}
	for _, l := range []**listener{&p.api, &p.raft, &p.link, &p.agents} {
		*l = &listener{port: p, conns: make(chan net.Conn), done: make(chan struct{})}
	}
	p.tls = &tls.Config{
		MinVersion:         tls.VersionTLS12, // for old versions of kubectl; servers and agents speak 1.3
		NextProtos:         []string{"h2", "http/1.1", wire.ProtoRaft, wire.ProtoLink, wire.ProtoAgent},
		GetCertificate:     cfg.Verifier.Serving(cfg.Source, p.isInside),
		ClientAuth:         tls.RequestClientCert,
		ClientCAs:          cfg.Verifier.Pool(),
		GetConfigForClient: p.admit,
		VerifyConnection: func(cs tls.ConnectionState) error {
			_, err := p.identify(cs)
			return err
		},
	}
	p.wg.Add(1)
	go p.accept()
	return p, nil
}

// API is the listener of the HTTP server. Its connections are *tls.Conn with
// a finished handshake, which HTTP/2 needs. See ServeHTTP2.
func (p *Port) API() net.Listener { return p.api }

// Raft is the listener of Raft's transport. Its connections are *Conn.
func (p *Port) Raft() net.Listener { return p.raft }

// Link is the listener of server links. Its connections are *Conn.
func (p *Port) Link() net.Listener { return p.link }

// Agents is the listener of agents' streams. Its connections are *Conn.
func (p *Port) Agents() net.Listener { return p.agents }

// Addr is the bound address.
func (p *Port) Addr() net.Addr { return p.cfg.Listener.Addr() }

// Close stops accepting, ends the handshakes that run and waits for them.
// Connections that were handed out stay with their owners.
func (p *Port) Close() error {
	p.once.Do(func() {
		close(p.done)
		p.err = p.cfg.Listener.Close()
		p.mu.Lock()
		for c := range p.active {
			_ = c.Close() // its handshake reports the error
		}
		p.mu.Unlock()
	})
	p.wg.Wait()
	return p.err
}

func (p *Port) accept() {
	defer p.wg.Done()
	failing := false // so that it is logged once, and not twenty times a second
	for {
		conn, err := p.cfg.Listener.Accept()
		if err != nil {
			select {
			case <-p.done:
				return
			default:
			}
			if errors.Is(err, net.ErrClosed) {
				p.logger.Error("the listener was closed unexpectedly", "error", err)
				return
			}
			if !failing {
				p.logger.Error("cannot accept connections; retrying", "error", err) // out of descriptors, most likely
			}
			failing = true
			select {
			case <-time.After(50 * time.Millisecond):
				continue
			case <-p.done:
				return
			}
		}
		if failing {
			failing = false
			p.logger.Info("connections are accepted again")
		}
		tracked, evicted := p.limiter.track(conn)
		if evicted != nil {
			_ = evicted.Close() // its owner notices that the connection is closed
		}
		p.wg.Add(1)
		go func() {
			defer p.wg.Done()
			p.handle(tracked)
		}()
	}
}

// handle owns the connection until it is handed to a listener.
func (p *Port) handle(raw *trackedConn) {
	p.mu.Lock()
	p.active[raw] = struct{}{}
	p.mu.Unlock()
	conn, to, err := p.handshake(raw)
	p.mu.Lock()
	delete(p.active, raw)
	p.mu.Unlock()
	if err != nil {
		p.logger.Debug("connection refused", "remote", raw.RemoteAddr(), "reason", err)
		_ = raw.Close() // the handshake's error is what counts
		return
	}
	timeout := time.NewTimer(p.cfg.HandshakeTimeout)
	defer timeout.Stop()
	select {
	case to.conns <- conn:
	case <-to.done:
		_ = raw.Close() // nobody listens any more
	case <-p.done:
		_ = raw.Close()
	case <-timeout.C:
		p.logger.Warn("no handler accepted the connection", "remote", raw.RemoteAddr())
		_ = raw.Close()
	}
}

func (p *Port) handshake(raw *trackedConn) (net.Conn, *listener, error) {
	if err := raw.SetDeadline(time.Now().Add(p.cfg.HandshakeTimeout)); err != nil {
		return nil, nil, err
	}
	queued := &handshakeConn{trackedConn: raw, queue: p.handshakes}
	defer queued.release()
	ctx, cancel := context.WithTimeout(context.WithValue(context.Background(), handshakeConnKey{}, queued), p.cfg.HandshakeTimeout)
	defer cancel()
	conn := tls.Server(queued, p.tls)
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, nil, err
	}
	queued.finished = true
	if err := raw.SetDeadline(time.Time{}); err != nil {
		return nil, nil, err
	}
	cs := conn.ConnectionState()
	to := p.listenerOf(cs.NegotiatedProtocol)
	id, err := p.cfg.Verifier.Verify(cs.PeerCertificates)
	if err == nil {
		raw.cert = cs.PeerCertificates[0]
		err = p.checkRevoked(id, raw.cert)
	}
	switch {
	case err != nil && to == p.api: // the API serves it, if only to respond with the reason
		p.limiter.expireLater(raw)
		return conn, to, nil
	case err != nil:
		return nil, nil, err // the certificate is revoked, or has expired since the handshake
	}
	evicted, err := p.limiter.admitByCert(raw, id)
	if evicted != nil {
		_ = evicted.Close() // its owner notices that the connection is closed
	}
	if err == nil {
		err = p.checkRevoked(id, raw.cert) // CloseRevoked may have run before admitByCert
	}
	if err == nil {
		_, err = p.cfg.Verifier.Verify(cs.PeerCertificates) // and so may CloseUntrusted
	}
	if err != nil {
		return nil, nil, err
	}
	if id.Role == pki.RoleAgent {
		p.agentIPs.Store(id.Name, remoteIP(raw))
	}
	if to == p.api {
		return conn, to, nil
	}
	return &Conn{Conn: conn, Peer: id}, to, nil
}

type handshakeConnKey struct{}

// admit runs after the ClientHello, before any expensive cryptography. Servers bypass the handshake queue,
// so that a flood cannot delay Raft. All others wait for a slot.
func (p *Port) admit(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	queued, ok := hello.Context().Value(handshakeConnKey{}).(*handshakeConn)
	if !ok {
		return nil, errors.New("handshake outside of the port")
	}
	if p.cfg.Verifier.HasPass(hello.SupportedProtos) {
		if evicted := p.limiter.markPendingPeer(queued.trackedConn); evicted != nil {
			_ = evicted.Close() // its owner notices that the connection is closed
		}
		return nil, nil
	}
	return nil, queued.acquire()
}

func (p *Port) listenerOf(protocol string) *listener {
	switch protocol {
	case wire.ProtoRaft:
		return p.raft
	case wire.ProtoLink:
		return p.link
	case wire.ProtoAgent:
		return p.agents
	default:
		return p.api
	}
}

// identify checks the certificate for the role that the protocol needs. For the API it does nothing,
// because the API rejects a bad certificate with 401 and the reason.
//
// Invariant: only a server that is a member, or whose join was approved, reaches the Raft and link
// listeners. Raft trusts every message, and a removed server still has a valid certificate. The check runs
// in VerifyConnection, so it covers resumed TLS sessions too.
func (p *Port) identify(cs tls.ConnectionState) (pki.Identity, error) {
	switch cs.NegotiatedProtocol {
	case wire.ProtoRaft, wire.ProtoLink:
		return p.identifyServer(cs.PeerCertificates)
	case wire.ProtoAgent:
		id, err := p.cfg.Verifier.Verify(cs.PeerCertificates, pki.RoleAgent)
		if err != nil {
			return id, p.refused(cs.NegotiatedProtocol, err)
		}
		return id, nil
	default:
		return pki.Identity{}, nil
	}
}

func (p *Port) identifyServer(chain []*x509.Certificate) (pki.Identity, error) {
	id, err := p.cfg.Verifier.Verify(chain, pki.RoleServer)
	if err != nil {
		return id, p.refused("server protocols", err)
	}
	if p.cfg.Approved != nil && !p.cfg.Approved(id.Name) {
		return id, p.refused("server protocols", fmt.Errorf("%w: %s is not a member of the cluster", ErrNotMember, id))
	}
	return id, nil
}

// ErrNotMember is part of an error if a server's certificate is good, but the server is
// not in the cluster's configuration.
var ErrNotMember = errors.New("not a member")

func (p *Port) refused(protocol string, err error) error {
	if n := p.logLimit.Due(); n > 0 {
		p.logger.Warn("peer refused", "protocol", protocol, "reason", err, "refused", n)
	}
	return fmt.Errorf("%s: %w", protocol, err)
}

// listener hands out the connections of one protocol.
type listener struct {
	port  *Port
	conns chan net.Conn
	once  sync.Once
	done  chan struct{} // closed by Close
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
	case <-l.port.done:
	}
	return nil, fmt.Errorf("accept on %s: %w", l.Addr(), net.ErrClosed)
}

// Close ends only this protocol. The port goes on with the others.
func (l *listener) Close() error {
	l.once.Do(func() { close(l.done) })
	return nil
}

func (l *listener) Addr() net.Addr { return l.port.Addr() }
