package port

import (
	"container/list"
	"crypto/x509"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

const (
	// A quarter of the file descriptors, but at least minReserve and at most
	// maxReserve, is never given to clients. Raft and links need about ten for each
	// peer, the files of a server twelve, an agent in the same process a few for each pod.
	minReserve, maxReserve = 64, 1024
	// strangerLife is how long a connection without a certificate may last. That is
	// long enough to join, or to ask whether the server is healthy.
	strangerLife = time.Minute
	// maxVouched is how many connections in their handshake may claim to come from a
	// server.
	maxVouched = 64
	// maxKnown is how many origins are remembered.
	maxKnown = 65536
)

var (
	errTooManyClients = errors.New("too many connections of clients and agents are open")
	errTooManyOfNode  = errors.New("this node's agent has too many connections open")
	errGone           = errors.New("unauthenticated connection closed to free a connection slot")
)

// FitDescriptors lowers MaxClients and MaxStrangers, so that enough file descriptors
// are left for servers and files. limit is how many this process may have. It fails if
// that is too few for a server.
func (c *Config) FitDescriptors(limit uint64) error {
	reserve := min(max(limit/4, minReserve), maxReserve)
	if limit < 2*reserve {
		return fmt.Errorf("the open file limit is %d and a server needs at least %d: raise it (ulimit -n, or LimitNOFILE= of the systemd unit)", limit, 2*reserve)
	}
	left := int(min(limit-reserve, math.MaxInt32))
	c.MaxStrangers = min(c.MaxStrangers, left/4)
	c.MaxClients = min(c.MaxClients, left-c.MaxStrangers)
	return nil
}

// entrance counts a port's connections, so that strangers and clients never take the places
// that others need, however many come:
//
//	stranger  has not shown a certificate of the cluster. If there are too many, the
//	          origin with the most of them loses its oldest one. Half of the places
//	          are for origins from which members have come before.
//	client    an agent, an administrator, or a user who has shown a good token. If there
//	          are too many, the new connection is refused, or the owner with the most
//	          loses its newest one.
//	server    says so in its first message (see pki.Verifier.PeerConfig). Once it has
//	          shown its certificate it is not counted.
//
// Safe for concurrent use.
type entrance struct {
	maxStrangers, maxClients, maxPerNode int
	logger                               hclog.Logger
	refusals                             *prometheus.CounterVec
	complaints                           LogLimit

	mu        sync.Mutex
	strangers [2]shares           // by origin: [0] of unknown origins, [1] of known ones
	vouched   shares              // they claim to be servers, and have shown no certificate yet; by origin
	clients   shares              // by identity
	known     map[string]struct{} // origins that members have come from
}

// guest is a connection that counts until it is closed.
type guest struct {
	net.Conn
	entrance *entrance
	origin   string
	known    bool          // members have come from there before
	gone     chan struct{} // closed by Close
	once     sync.Once

	// Who it is, set before the connection is handed out; nil: a stranger, until it is
	// welcomed.
	identity *pki.Identity
	cert     *x509.Certificate
	welcomed atomic.Bool
	owner    *connGroup // of a client

	// Where it counts, guarded by entrance.mu. See shares.
	in    *shares
	group *connGroup
	place *list.Element
	life  *time.Timer // of a stranger after its handshake
}

func newEntrance(cfg *Config, logger hclog.Logger) (*entrance, error) {
	e := &entrance{maxStrangers: cfg.MaxStrangers, maxClients: cfg.MaxClients, maxPerNode: cfg.MaxPerNode, logger: logger, known: make(map[string]struct{})}
	e.refusals = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "shepherd_port_refused_connections_total",
		Help: "Connections closed at a connection limit: of clients and agents (clients), or without a verified client certificate (strangers).",
	}, []string{"reason"})
	if cfg.Registerer == nil {
		return e, nil
	}
	count := func(of ...*shares) func() float64 {
		return func() (n float64) {
			e.mu.Lock()
			defer e.mu.Unlock()
			for _, s := range of {
				n += float64(s.taken)
			}
			return n
		}
	}
	for _, c := range []prometheus.Collector{
		e.refusals,
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "shepherd_port_clients", Help: "Open connections of clients and agents."}, count(&e.clients)),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "shepherd_port_strangers", Help: "Open connections without a verified client certificate."},
			count(&e.strangers[0], &e.strangers[1], &e.vouched)),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "shepherd_port_max_clients", Help: "Maximum number of client and agent connections."},
			func() float64 { return float64(e.maxClients) }),
	} {
		if err := cfg.Registerer.Register(c); err != nil {
			return nil, fmt.Errorf("register metrics: %w", err)
		}
	}
	return e, nil
}

// enter counts a new connection. If there are too many now, it also returns the one
// that must go: the caller closes it.
func (e *entrance) enter(conn net.Conn) (g, goes *guest) {
	g = &guest{Conn: conn, entrance: e, origin: origin(conn.RemoteAddr()), gone: make(chan struct{})}
	e.mu.Lock()
	defer e.mu.Unlock()
	_, g.known = e.known[g.origin]
	unknown, known := &e.strangers[0], &e.strangers[1]
	if g.known {
		known.add(g, g.origin)
	} else {
		unknown.add(g, g.origin)
	}
	if unknown.taken+known.taken <= e.maxStrangers {
		return g, nil
	}
	crowded := unknown
	if unknown.taken <= e.maxStrangers/2 {
		crowded = known
	}
	goes = crowded.largest().oldest()
	crowded.remove(goes)
	e.refuseLocked("strangers", goes)
	return g, goes
}

// vouch notes that a connection claims to come from a server. It may return another one
// that must go.
func (e *entrance) vouch(g *guest) (goes *guest) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if g.in == nil {
		return nil // it is closed already
	}
	g.in.remove(g)
	e.vouched.add(g, g.origin)
	if e.vouched.taken <= maxVouched {
		return nil
	}
	goes = e.vouched.largest().oldest()
	e.vouched.remove(goes)
	return goes
}

// settle notes whose connection it is, after the handshake. An error means that this
// connection must be closed. It may also return another one that must go.
func (e *entrance) settle(g *guest, id pki.Identity) (goes *guest, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if g.in == nil {
		return nil, errGone
	}
	g.in.remove(g)
	if len(e.known) >= maxKnown {
		clear(e.known) // rare, because an origin is only added for somebody with a certificate
	}
	e.known[g.origin] = struct{}{}
	g.identity = &id
	if id.Role == pki.RoleServer {
		return nil, nil
	}
	e.clients.add(g, id.String())
	g.owner = g.group
	if id.Role == pki.RoleAgent && g.group.guests.Len() > e.maxPerNode {
		e.clients.remove(g)
		e.refuseLocked("clients", g)
		return nil, errTooManyOfNode
	}
	return e.boundLocked(g)
}

// welcome makes a client out of a stranger who has shown by a token who it is. Who is a
// client already stays what it is. The rest is as with settle.
func (e *entrance) welcome(g *guest, owner string) (goes *guest, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch g.in {
	case nil:
		return nil, errGone
	case &e.clients:
		return nil, nil
	}
	if g.life != nil {
		g.life.Stop()
	}
	g.in.remove(g)
	e.clients.add(g, owner)
	return e.boundLocked(g)
}

// boundLocked keeps the clients within their number after one was added.
func (e *entrance) boundLocked(g *guest) (goes *guest, err error) {
	if e.clients.taken <= e.maxClients {
		return nil, nil
	}
	e.refuseLocked("clients", g)
	most := e.clients.largest()
	if most.guests.Len() <= g.group.guests.Len() {
		e.clients.remove(g)
		return nil, errTooManyClients
	}
	goes = most.newest()
	e.clients.remove(goes)
	return goes, nil
}

// lend ends a stranger's connection some time after its handshake.
func (e *entrance) lend(g *guest) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if g.in != nil {
		g.life = time.AfterFunc(strangerLife, func() { _ = g.Close() }) // its owner notices that the connection is closed
	}
}

// refuseLocked counts a refusal, and logs it from time to time.
func (e *entrance) refuseLocked(reason string, g *guest) {
	e.refusals.WithLabelValues(reason).Inc()
	if n := e.complaints.Due(); n > 0 {
		e.logger.Warn("too many connections: some were closed to reserve slots for other clients and file descriptors for peers and the Raft log; if they are legitimate, raise the open file limit, --max-clients or --max-connecting",
			"closed", n, "clients", e.clients.taken, "max-clients", e.maxClients, "without-certificate", e.strangers[0].taken+e.strangers[1].taken, "max-connecting", e.maxStrangers, "remote", g.RemoteAddr())
	}
}

// Close closes the connection and stops counting it.
func (g *guest) Close() error {
	err := g.Conn.Close()
	g.once.Do(func() { close(g.gone) })
	g.entrance.mu.Lock()
	defer g.entrance.mu.Unlock()
	if g.in != nil {
		g.in.remove(g)
	}
	if g.life != nil {
		g.life.Stop()
	}
	return err
}
