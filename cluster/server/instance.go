package server

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/apiserver/audit"
	"github.com/shepherd-project/shepherd/api/apiserver/token"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/health/monitor"
	"github.com/shepherd-project/shepherd/cluster/health/notify"
	"github.com/shepherd-project/shepherd/cluster/health/recorder"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/cluster/server/internal/agentrelay"
	"github.com/shepherd-project/shepherd/cluster/server/internal/fault"
	"github.com/shepherd-project/shepherd/cluster/server/internal/serverlist"
	"github.com/shepherd-project/shepherd/cluster/server/internal/storagequota"
	"github.com/shepherd-project/shepherd/controllers"
	"github.com/shepherd-project/shepherd/fsm"
)

// instance is one run of a server: its parts, in the order in which they start.
type instance struct {
	cfg      Config
	logger   hclog.Logger
	registry *prometheus.Registry

	home     *join.Home
	verifier *pki.Verifier
	undated  *pki.Verifier
	port     *port.Port
	store    *fsm.Store
	index    *index.Index
	node     *consensus.Node
	quota    *storagequota.Keeper // nil without a memory limit
	gate     *join.Gate
	inputs   inputs
	api      *apiserver.Server
	tokens   *token.Authority
	audit    *audit.Log // nil without one
	http     *http.Server

	streams        *apiserver.Streams
	relay          *agentrelay.Relay
	extensionRelay *agentrelay.Relay
	serverList     *serverlist.Keeper

	backups       *backup.Source
	backupService *backup.Service
	backupKeeper  *backup.Keeper // nil without --backup-interval
	backupDir     *backupDir

	manager  *controllers.Manager
	monitor  *monitor.Monitor
	notify   *notify.Service
	recorder *recorder.Recorder

	decoder *resource.Decoder // shared by the API and the controllers
	address *apiAddress       // nil without --api-address
	letGo   func()            // ends the AddressHolder

	faults  *fault.Injector
	network fault.Network
	disk    fault.Disk

	forwards      atomic.Pointer[forwards]
	notSuperseded atomic.Bool   // the other servers were asked, and did not say that the cluster went on without this one
	ready         atomic.Bool   // the first upkeep has succeeded
	becameReady   chan struct{} // closed when ready is set

	admin *adminRotation
	ca    *caKeeper

	asking      context.Context // for questions to other servers; it ends when this server begins to stop
	askNoMore   context.CancelFunc
	stopCh      chan struct{} // closed when leadership was handed over
	controllers sync.WaitGroup
	loops       sync.WaitGroup

	failed   chan struct{} // closed when a part has ended by itself
	failOnce sync.Once
	err      error // the reason, once failed is closed
}

// forwards is what handles requests while this server leads.
type forwards struct {
	node *consensus.Node
	gate *join.Gate
	api  *apiserver.Server
}

// begin returns when the server answers; it may not be ready yet. If it fails, it
// leaves nothing behind.
func begin(ctx context.Context, cfg Config) (_ *instance, err error) {
	srv := &instance{cfg: cfg, logger: cfg.Logger, registry: prometheus.NewRegistry(), stopCh: make(chan struct{}), failed: make(chan struct{})}
	srv.becameReady = make(chan struct{})
	srv.asking, srv.askNoMore = context.WithCancel(context.Background())
	srv.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	defer func() {
		if err != nil {
			err = errors.Join(err, srv.stop())
		}
	}()
	srv.ca = &caKeeper{srv: srv}
	srv.backupDir = newBackupDir(&cfg)
	if srv.home, err = join.OpenHome(cfg.DataDir); err != nil {
		return nil, errors.Join(err, sandboxed("--data-dir", cfg.dir.Name(), true))
	}
	listener, err := cfg.Listen(ctx)
	if err != nil {
		return nil, err
	}
	if err := srv.settle(ctx); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	if err := srv.openPort(listener); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	for _, start := range []func() error{srv.registerInputs, srv.startNode, srv.newStorageQuota, srv.startAPI, srv.startInputs, srv.newControllers, srv.startNotify, srv.startAPIAddress} {
		if err := start(); err != nil {
			return nil, err
		}
	}
	srv.loops.Go(func() { srv.index.Run(srv.stopCh) })
	srv.startLeaderWork()
	srv.loops.Go(func() { srv.recorder.Follow(srv.asking.Done()) })
	srv.loops.Go(func() { srv.monitor.FollowChanges(srv.asking) })
	srv.loops.Go(func() { srv.monitor.FollowFindings(srv.asking) })
	srv.loops.Go(srv.watchNode)
	srv.loops.Go(srv.watchSupersession)
	srv.loops.Go(srv.upkeep)
	srv.logger.Info("server started", "name", srv.home.Name(), "id", srv.home.ID(), "cluster", srv.home.CA.ClusterID(),
		"addr", srv.port.Addr(), "advertise", cfg.Advertise)
	return srv, nil
}

func (srv *instance) openPort(listener net.Listener) error {
	if err := srv.home.Complete(srv.cfg.hosts(), srv.cfg.CertificateTTL, srv.cfg.Wall()); err != nil {
		return err
	}
	srv.store = fsm.New(srv.cfg.Store)
	srv.index = index.New(srv.store)
	srv.verifier = pki.NewMemberVerifier(srv.home.CA, srv.now)
	srv.undated = pki.NewVerifier(srv.home.CA, nil)
	cfg := srv.cfg.Port
	cfg.Listener, cfg.Source, cfg.Verifier, cfg.Logger, cfg.Registerer = listener, srv.home.Server, srv.verifier, srv.logger, srv.registry
	cfg.Approved = srv.approved
	limit, err := descriptorLimit()
	if err == nil {
		err = cfg.FitDescriptors(limit)
	}
	if err != nil {
		return err
	}
	port, err := port.New(cfg)
	if err != nil {
		return err
	}
	srv.port = port
	return nil
}

// now is the cluster's time. Until there is one it is this machine's.
func (srv *instance) now() time.Time {
	if f := srv.forwards.Load(); f != nil {
		return f.node.Now()
	}
	return srv.cfg.Wall()
}

// approved reports whether another server may speak to this one. As long as there is no
// node to ask, every server of the cluster may, except those that a recovery on this
// machine was going to leave behind. Whether the recovery succeeded is not known before
// the state is read.
func (srv *instance) approved(id string) bool {
	if f := srv.forwards.Load(); f != nil {
		return f.node.Approved(id)
	}
	return !srv.home.LeftBehind(id)
}

func (srv *instance) startNode() error {
	cfg := srv.cfg.Cluster
	dialer := &port.Dialer{Source: srv.home.Server, Verifier: srv.verifier, Approved: srv.approved, DialContext: srv.cfg.Dial}
	cfg.ID, cfg.Name, cfg.Address, cfg.DataDir = srv.home.ID(), srv.home.Name(), srv.cfg.Advertise, srv.cfg.DataDir
	cfg.Bootstrap = srv.home.MustBootstrap()
	cfg.Store, cfg.Keys = srv.store, srv.home.Keys
	cfg.Transport = consensus.NewTransport(srv.network.Raft(port.NewRaftLayer(srv.port, dialer, srv.cfg.Advertise)), cfg.Timing.Transport, srv.logger)
	cfg.DialLink = func(ctx context.Context, address string) (net.Conn, error) {
		return srv.network.Conn(dialer.Link(ctx, address))
	}
	cfg.LinkListener = srv.network.Listener(srv.port.Link())
	cfg.Gate = srv.disk.Before(cfg.Gate)
	cfg.Handler, cfg.Wall = srv.handleForwarded, srv.cfg.Wall
	if handle := srv.cfg.Handle; handle != nil {
		cfg.Handler = func(ctx context.Context, req *wire.Request) *wire.Response {
			return handle(ctx, req, srv.handleForwarded)
		}
	}
	cfg.GiveUp = srv.giveUp
	srv.newStreams(cfg.DialLink)
	links := srv.linkRoutes()
	cfg.LinkHandler = links
	if srv.cfg.Holder != nil {
		srv.address = &apiAddress{instance: srv, holder: srv.cfg.Holder, leaving: map[string]time.Time{}}
		links.Handle("/", srv.address.serve())
	}
	cfg.Logger, cfg.Registerer = srv.logger, srv.registry
	node, err := consensus.New(cfg)
	if err != nil {
		return err
	}
	srv.node = node
	return srv.home.Opened()
}

// controllersDelay is about the time that a new leader needs for the writes that have waited for it.
const controllersDelay = 15 * time.Millisecond

func (srv *instance) newControllers() error {
	var seed [32]byte
	_, _ = rand.Read(seed[:]) // never fails: crypto/rand ends the process instead
	manager, err := controllers.NewManager(srv.node, controllers.Deps{
		Store: srv.store, Index: srv.index, Decoder: srv.decoder, Admission: srv.api.Admission, Propose: srv.propose, Ages: srv.node.Ages, Probes: srv.node, Usage: srv.api.Usage, Servers: srv.node.Addresses, Now: srv.node.Now, IssueUser: srv.issueUser,
		StartDelay: controllersDelay, TimeoutScale: srv.node.TimeoutScale, Agents: srv.api.Streams(), Proxies: srv.monitor,
		Started:    func(term uint64) { srv.faults.Record(wire.EventControllers, term) },
		Aggregator: srv.api.Aggregator, FrontProxyCA: func() string { return srv.ca.derived.Load().frontProxyCA },
		FillTokenSecret: srv.tokens.FillSecret,
		RootCA:          func() string { return string(srv.home.CA.PodBundlePEM()) },
		ClientCA:        func() string { return string(srv.home.CA.BundlePEM()) },
		Members:         srv.node.Servers,
		ReplacedCA:      join.ReplacedCA,
		Rand:            mathrand.New(mathrand.NewChaCha8(seed)), Config: srv.cfg.Controllers, Fatal: srv.cfg.Exit, Logger: srv.logger.Named("controllers"), Registerer: srv.registry,
	})
	if err != nil {
		return err
	}
	srv.manager = manager
	return nil
}

func (srv *instance) addresses() []string {
	all, _ := srv.node.Addresses()
	return all
}

// watchNode ends the server when its node has stopped by itself.
func (srv *instance) watchNode() {
	select {
	case <-srv.node.Done():
		if err := srv.node.Err(); err != nil {
			srv.fail(fmt.Errorf("fatal server error: %w", err))
		}
	case <-srv.stopCh:
	}
}

func (srv *instance) fail(err error) {
	srv.failOnce.Do(func() {
		srv.err = err
		close(srv.failed)
	})
}
