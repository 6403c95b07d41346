package apiserver

import (
	"context"
	"fmt"
	"maps"
	"net"
	"runtime"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/aggregator"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/authz"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/budget"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/crd"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/discovery"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/fairqueue"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/fieldmanager"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/flowcontrol"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/imagecopy"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/imports"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/read"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/tunnel"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/watcher"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/write"
	"github.com/shepherd-project/shepherd/api/apiserver/token"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/access"
	"github.com/shepherd-project/shepherd/fsm"
)

// Server serves the API on one replica. It is safe for concurrent use.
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
	// refusals has the time at which each explanation of a 401 was last logged.
	refusals *lru.Cache[string, time.Time]

	authz  *authz.Authorizer
	source *read.Source
	watch  watcher.Config
	writes *write.Handler
	random lockedSource

	images      *imageRoutes
	imageCopies *imagecopy.Broker

	classifier flowcontrol.Classifier
	memory     *budget.Budget
	turnstile  fairqueue.Turnstile
	forwarder  *forwarder
	// Fair queues for decoding large bodies, and for encoding responses.
	bodyQueue, readQueue *fairqueue.Queue
	// Per-client limits on requests and watches in flight.
	requests, watches *fairqueue.Limiter

	recheckInterval time.Duration // of open requests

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
	// Every write needs them, and the first one after a failover must not wait for them.
	if _, err := fieldmanager.BuiltinTypes(); err != nil {
		return nil, fmt.Errorf("api: build the schemas for managedFields: %w", err)
	}
	s := &Server{
		cfg: cfg, logger: cfg.Logger, decoder: cfg.Decoder, streams: cfg.Streams, metrics: m, discovery: newCatalog(),
		closed: make(chan struct{}), random: lockedSource{r: cfg.Write.Rand}, recheckInterval: defaultRecheckInterval,
		authz: authz.New(cfg.Store, cfg.Decoder, cfg.Index, cfg.CheckNode),
	}
	s.cfg.Paths = Paths{access.PathTokens: s.serveGrantToken}
	maps.Copy(s.cfg.Paths, cfg.Paths)
	s.initLimits()
	cfg.Streams.SetMemory(s.memory.Requests.Pool)
	if s.refusals, err = lru.New[string, time.Time](rememberedRefusals); err != nil {
		return nil, err
	}
	if cfg.OIDC.IssuerURL != "" {
		if s.provider, err = token.NewProvider(cfg.OIDC, s.now); err != nil {
			return nil, err
		}
	}
	s.tunnel = tunnel.New(tunnel.Config{
		DialAgent: cfg.Streams.Dial, Generation: cfg.Streams.Generation, DialTimeout: cfg.StreamDialTimeout,
		Store: cfg.Store, Index: cfg.Index, Decoder: cfg.Decoder,
	})
	s.imageCopies = imagecopy.New(imagecopy.Config{
		Store: cfg.Store, Index: cfg.Index, Decoder: cfg.Decoder, Get: s.tunnel.Get, ReadIndex: cfg.Consensus.ReadIndex, Logger: cfg.Logger,
	})
	s.images = newImageRoutes(s)
	s.Admission = newAdmission(s)
	s.Aggregator = aggregator.New(aggregator.Config{
		Store: cfg.Store, Decoder: cfg.Decoder, Tunnel: s.tunnel, ReadIndex: cfg.Consensus.ReadIndex, Certificate: cfg.FrontProxy, Logger: cfg.Logger,
	})
	if err := cfg.Registry.Register(s.Aggregator); err != nil {
		return nil, fmt.Errorf("api: register metrics: %w", err)
	}
	s.discovery.Remote = s.Aggregator.Versions
	s.router = router{&s.cfg, s.readView, s.Aggregator}
	s.decoder.CompleteWith(crd.NewCompiler(s.tunnel.DialContext, s.tunnel, m.webhooks).Complete)
	s.initReads()
	s.initWrites()
	return s, nil
}

func (s *Server) initLimits() {
	cfg, flows, halfOfCores := &s.cfg, &s.metrics.flows, max(1, runtime.GOMAXPROCS(0)/2)
	s.classifier = flowcontrol.Classifier{Store: cfg.Store, Decoder: cfg.Decoder, Logger: cfg.Logger}
	s.memory = budget.New(cfg.MemoryLimit, cfg.Write.MaxBufferedBytes, cfg.MaxUnreadBytes, s.metrics.memory)
	s.turnstile = fairqueue.NewTurnstile()
	s.bodyQueue, s.readQueue = fairqueue.New(halfOfCores, flows), fairqueue.New(halfOfCores, flows)
	s.forwarder = newForwarder(cfg, s.turnstile, flows)
	s.requests, s.watches = fairqueue.NewLimiter(cfg.MaxRequests), fairqueue.NewLimiter(cfg.MaxWatches)
}

func (s *Server) initReads() {
	cfg := &s.cfg
	s.source = &read.Source{
		Store: cfg.Store, Index: cfg.Index, Decoder: cfg.Decoder, Cache: codec.NewCache(cfg.EncoderBytes),
		Memory: s.memory, Queue: s.readQueue, Now: s.now, WriteTimeout: cfg.WatchWriteTimeout,
	}
	s.watch = watcher.Config{
		Source: s.source, BookmarkInterval: cfg.BookmarkInterval, Serving: cfg.Serving, Ready: s.ready, Closed: s.closed,
		Turnstile: s.turnstile, Logger: cfg.Logger, Events: s.metrics.events, Wakeups: s.metrics.wakeups, Expired: s.metrics.expired,
	}
}

func (s *Server) initWrites() {
	cfg := &s.cfg
	s.writes = write.New(write.Config{
		Store: cfg.Store, Index: cfg.Index, Decoder: cfg.Decoder, Leader: cfg.Consensus, Logger: cfg.Logger, Panics: s.metrics.panics,
		Parse: s.router.parseForwarded, Authorizer: s.authz, Admission: s.Admission, Tokens: cfg.Tokens, Source: s.source,
		Rand: &s.random, Services: &cfg.Write.Services,
		Memory: s.memory, Classifier: s.classifier, Queue: s.bodyQueue, Turnstile: s.turnstile,
		StorageQuota: cfg.StorageQuota, MaxStateBytes: cfg.Write.MaxStateBytes, MaxRequestBytes: cfg.MaxRequestBytes,
		MaxAtOnce: cfg.Write.MaxAtOnce, MaxPlans: cfg.Write.MaxPlans, DecisionTimeout: cfg.Write.DecisionTimeout,
	})
}

// Close ends all watches and followed logs, so that the HTTP server can shut down without waiting for
// them. Requests that come later are still served.
func (s *Server) Close() { s.closeOnce.Do(func() { close(s.closed) }) }

// Streams are the agents' sessions that this replica holds.
func (s *Server) Streams() *Streams { return s.streams }

// DialExtension connects to a webhook as admission does. It reaches a Service as NAME.NAMESPACE.svc:PORT.
func (s *Server) DialExtension(ctx context.Context, address string) (net.Conn, error) {
	return s.tunnel.DialContext(ctx, "tcp", address)
}

// OIDC returns the provider that authenticates users, or nil if there is none.
func (s *Server) OIDC() *token.Provider { return s.provider }

// HandleForwarded is the leader's half of a write. It authorizes, plans and proposes, and returns the
// recorded outcome if the request was already applied. If this replica is not the leader in the
// request's term, the response has NotLeader. The caller must handle one copy of a request at a time,
// and no earlier copy after a later one.
//
// Cancelling ctx does not withdraw a proposal.
func (s *Server) HandleForwarded(ctx context.Context, req *wire.Request) *wire.Response {
	if req.Path == imports.PathChange || req.Path == imports.PathRestore {
		return s.images.service.HandleForwarded(ctx, req)
	}
	resp := s.writes.Handle(ctx, req)
	if resp.Header != nil && s.turnstile.Starved() {
		resp.Header[headerStarved] = []string{"true"}
	}
	return resp
}

// Yield is for controllers, before they propose. It waits while a client's write to one of the
// same objects keeps losing to them, as it does if a webhook makes it the slower one.
func (s *Server) Yield(ctx context.Context, ops []fsm.Op) {
	if starved := s.writes.Starved(ops); starved != nil {
		select {
		case <-starved:
		case <-time.After(write.MaxYield):
		case <-ctx.Done():
		}
	}
}

// now is the cluster's time, by which ages are shown.
func (s *Server) now() time.Time { return s.cfg.Consensus.Now() }
