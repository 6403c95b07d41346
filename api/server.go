package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/api/audit"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/internal/aggregator"
	"github.com/shepherd-project/shepherd/api/internal/crd"
	"github.com/shepherd-project/shepherd/api/internal/discovery"
	"github.com/shepherd-project/shepherd/api/internal/tunnel"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/token"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// Leader is the leader's side of consensus, which the decision of a write needs.
type Leader interface {
	// Leadership gives the current term, and whether this replica leads in it
	// and has applied all that was committed before.
	Leadership() (term uint64, leading bool)
	// Propose replicates one command and gives its outcome.
	Propose(context.Context, fsm.Command) (fsm.Result, error)
	// Now is the cluster's time.
	Now() time.Time
}

// Consensus is what the API needs of the replicated machine. *cluster.Node is one.
type Consensus interface {
	Leader
	// ReadIndex returns once the local store holds everything that was
	// acknowledged, by any replica, before the call.
	ReadIndex(context.Context) error
	// Forward has the leader, wherever it is, handle a write exactly once.
	Forward(context.Context, *wire.Request) (*wire.Response, error)
	// Heartbeat records that a node is alive, and returns how many replicas know it
	// once that is a majority.
	Heartbeat(ctx context.Context, node string) (int, error)
}

// Config is what a Server is made of. The first three fields must be set; the
// rest have defaults, see DefaultConfig.
type Config struct {
	Store     *fsm.Store
	Consensus Consensus
	// Authenticate gives the caller's identity from its verified certificate; false
	// means that it brought no valid one.
	Authenticate func(*http.Request) (Identity, bool)
	// CheckNode returns why an agent's certificate, named by Identity.NodeKey, is revoked in a
	// view, or nil. A nil function revokes none.
	CheckNode func(view *fsm.View, node, key string) error
	// Tokens are those of service accounts. Nil: there are none.
	Tokens *token.Authority
	// FrontProxy returns the client certificate for extension API servers. It may be nil.
	FrontProxy func() (*tls.Certificate, error)
	// OIDC is the provider of OpenID Connect that knows the users, if there is one.
	OIDC token.ProviderConfig
	// Ready is nil while this replica may serve; its error is shown by /readyz.
	// A nil function means always ready.
	Ready func() error
	// Serving returns a context that ends when this replica's state may be stale. Watches
	// end with it, and new ones need a read index. Nil: it never ends.
	Serving func() context.Context
	// Streams holds the agents' sessions, over which logs travel. Made when nil.
	Streams *Streams
	// Decoder is the cache of typed objects. Made when nil.
	Decoder *resource.Decoder
	// Index is the index of Store. Made when nil.
	Index *index.Index
	// Registry takes this server's metrics and is what /metrics shows. Made when nil.
	Registry *prometheus.Registry
	Logger   hclog.Logger
	// Paths are served beside the Kubernetes API.
	Paths Paths
	// Audit takes what the audit log tells; nil for none.
	Audit interface {
		Record(e *audit.Event, sender string)
	}

	// MemoryLimit is the memory that this server may use, in bytes; it may change. A third of it
	// is the budget of requests. Nil means 16 GiB.
	MemoryLimit *atomic.Int64
	// StorageQuota replaces Write.MaxStateBytes with a value that may change. It may be nil.
	StorageQuota *atomic.Int64

	MaxRequestBytes   int64         // a body beyond it is answered with 413
	MaxRequests       int64         // under way at once; beyond a client's share of it a request is answered with 429
	MaxWatches        int64         // the same for watches and logs
	MaxUnreadBytes    int64         // the most that the memory budget has for large responses
	DecoderBytes      int           // bound of the typed object cache
	EncoderBytes      int           // bound of the cache of encoded objects
	RequestTimeout    time.Duration // of anything but watches and logs
	RevisionWait      time.Duration // how long a read waits for a revision from the future
	WatchMin          time.Duration // a watch without timeoutSeconds lasts between
	WatchMax          time.Duration // WatchMin and WatchMax, at random
	BookmarkInterval  time.Duration // between bookmarks of a watch that asked for them
	WatchWriteTimeout time.Duration // a client that takes longer to read 64 KB of an answer or a watch is cut off
	StreamDialTimeout time.Duration // how long a log request waits for the node's session

	Write WriteConfig // of the write side
}

// DefaultConfig has every setting but the ones that must be given.
func DefaultConfig() Config {
	return Config{
		MaxRequestBytes:   3 << 20,
		MaxRequests:       16384,
		MaxWatches:        32768,
		MaxUnreadBytes:    256 << 20,
		DecoderBytes:      32 << 20,
		EncoderBytes:      16 << 20,
		RequestTimeout:    60 * time.Second,
		RevisionWait:      3 * time.Second,
		WatchMin:          30 * time.Minute,
		WatchMax:          60 * time.Minute,
		BookmarkInterval:  time.Minute,
		WatchWriteTimeout: 20 * time.Second,
		StreamDialTimeout: 5 * time.Second,
		Write:             DefaultWriteConfig(),
	}
}

// Validate names the first setting that is missing or out of range.
func (c *Config) Validate() error {
	switch {
	case c.Store == nil:
		return errors.New("api: Store is missing")
	case c.Consensus == nil:
		return errors.New("api: Consensus is missing")
	case c.Authenticate == nil:
		return errors.New("api: Authenticate is missing")
	case c.MaxRequestBytes <= 0:
		return errors.New("api: MaxRequestBytes must be positive")
	case c.MaxRequests <= 0 || c.MaxWatches <= 0 || c.MaxUnreadBytes <= 0:
		return errors.New("api: MaxRequests, MaxWatches and MaxUnreadBytes must be positive")
	case c.DecoderBytes < 0 || c.EncoderBytes < 0:
		return errors.New("api: cache sizes must not be negative")
	case c.RequestTimeout <= 0 || c.RevisionWait <= 0 || c.BookmarkInterval <= 0 ||
		c.WatchWriteTimeout <= 0 || c.StreamDialTimeout <= 0:
		return errors.New("api: timeouts must be positive")
	case c.WatchMin <= 0 || c.WatchMax < c.WatchMin:
		return errors.New("api: WatchMin must be positive and at most WatchMax")
	}
	return errors.Join(c.OIDC.Validate(), c.Write.Validate())
}

// Server answers the API of one replica. It is safe for concurrent use.
type Server struct {
	// Aggregator reaches extension API servers. The caller runs it, and shares it with the controllers.
	Aggregator *aggregator.Aggregator
	// Admission is the chain that writes pass, for the controllers to share. It must not be replaced.
	Admission *admission.Chain

	cfg       Config
	logger    hclog.Logger
	decoder   *resource.Decoder
	streams   *Streams
	provider  *token.Provider // nil without one
	metrics   *metrics
	discovery *discovery.Catalog
	router    router
	tunnel    *tunnel.Tunnel

	authz  *accessControl
	source *readSource
	watch  watchConfig
	leader *writeHandler
	random lockedSource

	classifier classifier
	memory     *memoryBudget
	cpu        turnstile
	// Fair queues for decoding large bodies, for encoding responses, and for forwarding writes.
	turns, reads, forwards *turns
	// Per-client limits on requests and watches in flight.
	requests, watches *shares
	imports           atomic.Int32 // image imports in flight

	closeOnce sync.Once
	closed    chan struct{} // ends watches and followed logs
}

// New makes a Server. It starts no goroutine of its own.
func New(cfg Config) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	if cfg.Serving == nil {
		cfg.Serving = context.Background
	}
	if cfg.Decoder == nil {
		cfg.Decoder = resource.NewDecoder(cfg.DecoderBytes)
	}
	if cfg.Index == nil {
		cfg.Index = index.New(cfg.Store)
	}
	if cfg.Streams == nil {
		cfg.Streams = NewStreams(cfg.Logger)
	}
	if cfg.Registry == nil {
		cfg.Registry = prometheus.NewRegistry()
	}
	m, err := newMetrics(cfg.Registry)
	if err != nil {
		return nil, err
	}
	s := &Server{
		cfg: cfg, logger: cfg.Logger, decoder: cfg.Decoder, streams: cfg.Streams, metrics: m, discovery: newCatalog(),
		closed: make(chan struct{}), random: lockedSource{r: cfg.Write.Rand},
		classifier: classifier{Store: cfg.Store, Decoder: cfg.Decoder, Logger: cfg.Logger}, forwards: newTurns(cfg.Write.MaxAtOnce, &m.flows),
		turns: newTurns(max(1, runtime.GOMAXPROCS(0)/2), &m.flows), reads: newTurns(max(1, runtime.GOMAXPROCS(0)/2), &m.flows),
		cpu: newTurnstile(), authz: newAccessControl(cfg.Store, cfg.Decoder, cfg.Index, cfg.CheckNode),
		requests: newShares(cfg.MaxRequests), watches: newShares(cfg.MaxWatches),
	}
	s.memory = newMemoryBudget(cfg.MemoryLimit, cfg.Write.MaxBufferedBytes, cfg.MaxUnreadBytes, m.memory)
	if cfg.OIDC.IssuerURL != "" {
		if s.provider, err = token.NewProvider(cfg.OIDC, s.now); err != nil {
			return nil, err
		}
	}
	s.tunnel = tunnel.New(tunnel.Config{DialAgent: cfg.Streams.Dial, DialTimeout: cfg.StreamDialTimeout, Store: cfg.Store, Index: cfg.Index, Decoder: cfg.Decoder})
	s.Admission = newAdmission(s)
	s.Aggregator = aggregator.New(aggregator.Config{
		Store: cfg.Store, Decoder: cfg.Decoder, Tunnel: s.tunnel, ReadIndex: cfg.Consensus.ReadIndex, Certificate: cfg.FrontProxy, Logger: cfg.Logger,
	})
	s.discovery.Remote = s.Aggregator.Versions
	s.router = router{&s.cfg, s.readView, s.Aggregator}
	s.decoder.CompleteWith(crd.NewCompiler(s.tunnel.DialContext, s.tunnel).Complete)
	s.initReads()
	s.initWrites()
	return s, nil
}

func (s *Server) initReads() {
	cfg := &s.cfg
	s.source = &readSource{
		Store: cfg.Store, Index: cfg.Index, Decoder: cfg.Decoder, Cache: newEncodedCache(cfg.EncoderBytes),
		Memory: s.memory, Queue: s.reads, Now: s.now, WriteTimeout: cfg.WatchWriteTimeout,
	}
	s.watch = watchConfig{
		Source: s.source, BookmarkInterval: cfg.BookmarkInterval, Serving: cfg.Serving, Ready: s.ready, Closed: s.closed,
		Turnstile: s.cpu, Logger: cfg.Logger, Events: s.metrics.events, Wakeups: s.metrics.wakeups, Expired: s.metrics.expired,
	}
}

func (s *Server) initWrites() {
	cfg := &s.cfg
	s.leader = newWriteHandler(leaderConfig{
		Store: cfg.Store, Index: cfg.Index, Decoder: cfg.Decoder, Leader: cfg.Consensus, Logger: cfg.Logger, Panics: s.metrics.panics,
		Parse: s.router.parseForwarded, Authorizer: s.authz, Admission: s.Admission, Tokens: cfg.Tokens, Source: s.source,
		Rand: &s.random, Services: &cfg.Write.Services,
		Memory: s.memory, Classifier: s.classifier, Queue: s.turns, Turnstile: s.cpu,
		StorageQuota: cfg.StorageQuota, MaxStateBytes: cfg.Write.MaxStateBytes, MaxRequestBytes: cfg.MaxRequestBytes,
		MaxAtOnce: cfg.Write.MaxAtOnce, MaxPlans: cfg.Write.MaxPlans, DecisionTimeout: cfg.Write.DecisionTimeout,
	})
}

// Close ends all watches and followed logs, so that the HTTP server can shut
// down without waiting for them. Requests that come later are still answered.
func (s *Server) Close() { s.closeOnce.Do(func() { close(s.closed) }) }

// Streams are the agents' sessions that this replica holds.
func (s *Server) Streams() *Streams { return s.streams }

// HandleForwarded is the leader's half of a write: it authorises, decides and
// proposes, and answers a request that was applied before with what it did
// then. On a replica that does not lead in the copy's term, the answer is
// Response.NotLeader. There must be one call for a request at a time, and none
// for an earlier copy once a later one was answered.
//
// A context that ends does not take a proposal back.
func (s *Server) HandleForwarded(ctx context.Context, req *wire.Request) *wire.Response {
	return s.leader.HandleForwarded(ctx, req)
}

// maxYield is how long a controller waits for a starved write.
const maxYield = 5 * time.Second

// Yield is for controllers, before they propose. It waits while a client's write to one of the
// same objects keeps losing to them, as it does if a webhook makes it the slower one.
func (s *Server) Yield(ctx context.Context, ops []fsm.Op) {
	if starved := s.leader.starved(ops); starved != nil {
		select {
		case <-starved:
		case <-time.After(maxYield):
		case <-ctx.Done():
		}
	}
}

// now is the cluster's time, by which ages are shown.
func (s *Server) now() time.Time { return s.cfg.Consensus.Now() }

// ServeHTTP answers one request: panics are caught and counted, bodies bounded,
// the caller identified and authorised.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	start := time.Now()
	rec := &recorder{ResponseWriter: w}
	var info requestInfo
	if s.cfg.Audit != nil {
		rec.answered = func() { s.audit(rec, r, info, time.Since(start)) }
	}
	defer func() {
		if p := recover(); p != nil {
			if p == http.ErrAbortHandler {
				panic(p)
			}
			s.metrics.panics.Inc()
			s.logger.Error("panic in a request", "method", r.Method, "path", r.URL.Path, "panic", p, "stack", string(debug.Stack()))
			if rec.status != 0 {
				panic(http.ErrAbortHandler) // half an answer was sent: break the stream
			}
			s.writeError(rec, r, apierrors.NewInternalError(fmt.Errorf("panic: %v", p)))
		}
		s.metrics.requests.observe(&info, rec.status, time.Since(start))
	}()
	unlimited := r.Body
	r.Body = http.MaxBytesReader(w, r.Body, s.cfg.MaxRequestBytes)
	w = rec
	w.Header().Set("Cache-Control", "no-cache, private")

	id, until, known := s.authenticate(r)
	if known {
		var end func()
		r, end = s.asCaller(r, id, until)
		defer end()
	}
	if s.servePublic(w, r) {
		return
	}
	if !known {
		s.writeError(w, r, apierrors.NewUnauthorized("Unauthorized"))
		return
	}
	inFlight, err := s.memory.requests.take(id.Payer(), inFlightBytes(r))
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	defer inFlight.Release()
	if err := new(http.CrossOriginProtection).Check(r); err != nil {
		s.writeError(w, r, errForeignPage(r))
		return
	}
	as, err := s.impersonate(r)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	r = as
	if r, info, err = s.router.route(w, r); err != nil {
		s.writeError(w, r, err)
		return
	}
	if info.isImageImport() {
		r.Body = unlimited // it has its own limit
	}
	s.dispatch(w, r, info)
}

// dispatch hands an identified request to what serves it. Stored resources are
// authorised by their handlers: writes at the leader, reads after the read index.
func (s *Server) dispatch(w http.ResponseWriter, r *http.Request, info requestInfo) {
	defer s.metrics.requests.begin(&info)()
	r, end, err := s.admit(w, r, info)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	defer end()
	if info.isTunneled() {
		buffers, err := s.memory.requests.take(identityFrom(r.Context()).Payer(), tunnelBytes)
		if err != nil {
			s.writeError(w, r, err)
			return
		}
		defer buffers.Release()
	}
	switch {
	case info.extension:
		if err := s.serveExtension(w, r, info); err != nil {
			s.writeError(w, r, err)
		}
		return
	case info.isWatch():
		s.serveWatch(w, r, info)
		return
	case info.isImageImport():
		s.serveImageImport(w, r, info)
		return
	case info.isLogs():
		s.serveLogs(w, r, info)
		return
	case info.isProxy() && info.Kind.Resource == "nodes":
		s.serveNodeMetrics(w, r, info)
		return
	case info.isProxy():
		s.serveProxy(w, r, info)
		return
	case info.isPodStream():
		s.servePodStream(w, r, info)
		return
	}
	timeout, refused := timeoutOf(info.Query, s.cfg.RequestTimeout)
	if refused != nil {
		s.writeError(w, r, refused)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	r = r.WithContext(ctx)
	switch {
	case isVirtual(info.GVR):
		s.serveVirtual(w, r, info)
	case !info.isResource():
		s.serveNonResource(w, r, info)
	case info.isMeasured():
		s.serveUsage(w, r, info)
	case info.isTokenRequest():
		s.serveTokenRequest(w, r, info)
	case info.Verb == "get":
		s.serveGet(w, r, info)
	case info.Verb == "list":
		s.serveList(w, r, info)
	default:
		s.serveWrite(w, r, info)
	}
}

// recorder remembers the status that was sent.
type recorder struct {
	http.ResponseWriter
	status int
	// answered, if set, is called once, when the status is known and before it is sent.
	answered func()

	// For the audit log: the name of what was created, and annotations.
	created string
	notes   map[string]string
}

// answer says with which status the answer begins; only the first counts.
func (r *recorder) answer(status int) {
	if r.status == 0 {
		r.status = status
		if r.answered != nil {
			r.answered()
		}
	}
}

// annotate adds annotations to the request's audit event.
func (r *recorder) annotate(more map[string]string) {
	if r.notes == nil && len(more) > 0 {
		r.notes = make(map[string]string, len(more))
	}
	maps.Copy(r.notes, more)
}

func (r *recorder) WriteHeader(status int) {
	if status >= http.StatusOK || status == http.StatusSwitchingProtocols { // others announce an answer
		r.answer(status)
	}
	r.ResponseWriter.WriteHeader(status)
}

func (r *recorder) Write(p []byte) (int, error) {
	r.answer(http.StatusOK)
	return r.ResponseWriter.Write(p)
}

// Unwrap gives http.ResponseController the connection's own writer, for
// flushes, deadlines and hijacking.
func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }
