package consensus

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/consensus/internal/clock"
	"github.com/shepherd-project/shepherd/cluster/consensus/internal/detector"
	"github.com/shepherd-project/shepherd/cluster/consensus/internal/disk"
	"github.com/shepherd-project/shepherd/cluster/consensus/internal/inflight"
	"github.com/shepherd-project/shepherd/cluster/consensus/internal/timeouts"
	"github.com/shepherd-project/shepherd/cluster/internal/link"
	"github.com/shepherd-project/shepherd/cluster/internal/task"
	"github.com/shepherd-project/shepherd/cluster/internal/termlog"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// Node is one server of the cluster. All methods are safe for concurrent use.
// Shutdown must be called, also after the node has stopped by itself.
type Node struct {
	replica
	machine    *machine // the store, as Raft sees it
	linkServer *link.Server
	// membersChanged is closed and replaced when a configuration is applied.
	membersChanged atomic.Pointer[chan struct{}]

	// The components. Each needs only the replica and components above it.
	health        *healthMonitor
	detector      *detector.Detector
	peers         *peers
	outsiders     *outsiders
	witness       *witness
	watchdog      *diskWatchdog
	relay         *relay
	discovery     *discovery
	reach         *reachability
	readiness     *readiness
	status        *statusReporter
	quorum        *quorumCheck
	reads         *reader
	keys          *keychain // nil if nothing is sealed
	batch         *batcher
	rotator       *keyRotator // nil if nothing is sealed
	forwarder     *forwarder
	transfer      *leaderTransfer
	members       *members
	commandLevels *commandLevels
	stateChecker  *stateChecker
	live          *liveness
	probes        *probeReports
}

// New opens the storage and starts the node. The node owns the transport and
// the link listener from then on, also when New fails.
func New(cfg Config) (*Node, error) {
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	if cfg.Wall == nil {
		cfg.Wall = time.Now
	}
	n := &Node{replica: replica{cfg: cfg, terms: termlog.New(), lifecycle: lifecycle{stopped: make(chan struct{})}}}
	if err := n.start(); err != nil {
		return nil, errors.Join(err, n.abandon())
	}
	return n, nil
}

func (n *Node) start() (err error) {
	if err := n.cfg.Validate(); err != nil {
		return err
	}
	n.logger = n.cfg.Logger.Named("cluster")
	n.timing = n.cfg.Timing.scaled()
	n.store = n.cfg.Store
	n.machine = &machine{Store: n.store}
	if n.cfg.Keys != nil {
		n.cfg.Verifier = n.cfg.Keys
	}
	if n.files, err = storage.Open(&n.cfg.Config, n.cfg.ID, n.logger); err != nil {
		return err
	}
	if err := n.checkStart(); err != nil {
		return err
	}
	n.machine.steps = n.files.Snapshots
	if err := n.bootstrap(); err != nil {
		return err
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.leadership.Store(&leadership{changed: make(chan struct{}), leaderless: time.Now()})
	n.clock = clock.New(n.store)
	n.metrics = newMetrics(n.files)
	n.transport, _ = n.cfg.Transport.(*Transport)
	configured := n.cfg.raftConfig(n.timing)
	n.timeouts = timeouts.New(timeouts.Config{
		Heartbeat: configured.HeartbeatTimeout, Election: configured.ElectionTimeout, LeaderLease: configured.LeaderLeaseTimeout,
		Commit: configured.CommitTimeout, Idle: n.timing.idleInterval(), Silence: n.timing.Silence, Logger: n.logger.Named("pace"),
	})
	n.disk = disk.New(disk.Config{
		Context: n.ctx, Files: n.files, Raft: n.started.Load, Unreadable: n.unreadable, OnWrite: n.timeouts.ObserveWrite,
		Self:           n.cfg.Transport.EncodePeer(raft.ServerID(n.cfg.ID), n.cfg.Transport.LocalAddr()),
		BeforeTruncate: func(from uint64) error { return n.witness.keepCommitted(from) },
		RetryInterval:  n.timing.Round, ElectionTimeout: n.timing.Election, StallTimeout: n.timing.DiskStall, Logger: n.logger,
	})
	n.wire()
	if err := n.registerMetrics(); err != nil {
		return err
	}
	if err := n.stateChecker.resume(); err != nil {
		return err
	}
	if err := n.commandLevels.checkBuild(); err != nil {
		return err
	}
	if err := n.witness.load(); err != nil {
		return err
	}
	if err := n.startRaft(); err != nil {
		return err
	}
	n.startTasks()
	return nil
}

// wire makes the components.
func (n *Node) wire() {
	r := &n.replica
	n.health = newHealthMonitor(r)
	n.detector = n.newDetector()
	n.membersChanged.Store(new(make(chan struct{})))
	n.machine.onConfiguration = func() {
		n.detector.Notify() // the elector then watches a new member at once
		close(*n.membersChanged.Swap(new(make(chan struct{}))))
	}
	n.peers = &peers{replica: r, links: link.NewClient(n.cfg.DialLink, n.timing.Transport), view: n.detector.View, awaitResponse: n.detector.AwaitLeader}
	n.outsiders = newOutsiders(r, n.peers)
	n.witness = &witness{replica: r, health: n.health, peers: n.peers, outsiders: n.outsiders}
	n.watchdog = &diskWatchdog{replica: r, detector: n.detector, links: n.peers.links}
	n.relay = &relay{replica: r, peers: n.peers}
	n.discovery = &discovery{replica: r, peers: n.peers, notify: n.detector.Notify}
	n.reach = &reachability{replica: r, health: n.health, peers: n.peers, failed: make(map[raft.ServerID]*failedCheck)}
	n.readiness = &readiness{replica: r, health: n.health, peers: n.peers, reach: n.reach}
	n.status = &statusReporter{replica: r, health: n.health, readiness: n.readiness, peers: n.peers, outsiders: n.outsiders, witness: n.witness}
	n.quorum = newQuorumCheck(r, n.status)
	n.reads = newReader(r, n.health, n.peers, n.quorum, n.witness)
	if n.cfg.Keys != nil {
		n.keys = &keychain{replica: r, peers: n.peers, ring: n.cfg.Keys, log: n.logger.Named("seal")}
	}
	n.batch = &batcher{replica: r, keys: n.keys, idle: make(chan struct{})}
	if n.keys != nil {
		n.rotator = &keyRotator{keychain: n.keys, batch: n.batch, rotating: make(chan struct{}, 1)}
	}
	n.forwarder = &forwarder{
		replica: r, batch: n.batch, health: n.health, peers: n.peers, quorum: n.quorum, reads: n.reads, rotator: n.rotator,
		slots: make(chan struct{}, n.cfg.MaxForwards), calls: inflight.New(n.store.View), workers: task.NewPool(&n.tasks, n.ctx.Done()),
	}
	n.transfer = &leaderTransfer{replica: r, peers: n.peers, batch: n.batch, quorum: n.quorum}
	n.members = &members{
		replica: r, machine: n.machine, peers: n.peers, batch: n.batch, reach: n.reach, transfer: n.transfer,
		changing: make(chan struct{}, 1), promotion: make(chan struct{}, 1),
	}
	n.commandLevels = &commandLevels{replica: r, peers: n.peers, batch: n.batch, members: n.members, status: n.status}
	n.stateChecker = &stateChecker{replica: r, health: n.health, peers: n.peers, transfer: n.transfer}
	n.live = newLiveness(r, n.health, n.peers)
	n.probes = newProbeReports(r, n.peers)
}

// startRaft gives the log and the state machine to Raft. If Raft does not start, the
// error says what is wrong with them.
func (n *Node) startRaft() (err error) {
	var machine raft.FSM = n.machine
	var sealed *sealedStore
	if n.keys != nil {
		sealed = newSealedStore(n.machine, n.keys)
		machine = sealed
	}
	n.raft, err = n.newRaft(machine)
	if err != nil {
		switch {
		case sealed != nil && sealed.failed != nil:
			err = fmt.Errorf("%w: %w", err, sealed.failed)
		case n.store.Err() != nil:
			err = fmt.Errorf("%w: %w", err, n.store.Err())
		case n.files.Snapshots.Damage() != nil:
			err = storage.Explain("use", filepath.Join(n.cfg.DataDir, storage.SnapshotDir), n.files.Snapshots.Damage())
		}
		return fmt.Errorf("start raft: %w", err)
	}
	if err := n.timeouts.Attach(n.raft); err != nil {
		return errors.Join(err, n.raft.Shutdown().Error())
	}
	n.started.Store(n.raft)
	close(n.outsiders.raftStarted)
	return nil
}

// newRaft returns an error for an entry that was damaged after the log's check, so that it is repaired. The library
// panics on an entry that it cannot read, before it has started any goroutine.
func (n *Node) newRaft(machine raft.FSM) (_ *raft.Raft, err error) {
	defer func() {
		p := recover()
		if cause, ok := p.(error); ok && errors.Is(cause, storage.ErrDamaged) {
			err = storage.Explain("read", filepath.Join(n.cfg.DataDir, storage.LogFile), cause)
		} else if p != nil {
			panic(p)
		}
	}()
	return raft.NewRaft(n.cfg.raftConfig(n.timing), machine, n.attachTransport(), n.disk, n.files.Snapshots, n.cfg.Transport)
}

// startTasks starts what runs until the node stops.
func (n *Node) startTasks() {
	r := &n.replica
	if n.rotator != nil {
		n.tasks.Go(n.rotator.run)
	}
	n.tasks.Go(n.commandLevels.run)
	n.linkServer = link.NewServer(n.ctx, n.linkRoutes(), n.cfg.MaxForwards+1024, n.logger.Named("link"))
	keeper := &timekeeper{replica: r, health: n.health, peers: n.peers, batch: n.batch, prune: func() { n.live.prune(); n.probes.prune() }}
	n.tasks.Go((&leaderWatcher{replica: r, health: n.health, reads: n.reads, batch: n.batch, timekeeper: keeper, onReady: n.members.wakePromoter}).run)
	n.tasks.Go(n.serveLinks)
	n.tasks.Go(n.probes.run)
	n.tasks.Go(n.members.promoteLoop)
	n.tasks.Go(n.reach.watchLeader)
	n.tasks.Go(n.members.removeDeadLoop)
	n.tasks.Go(keeper.run)
	n.tasks.Go((&healthProbe{replica: r, health: n.health, peers: n.peers, reads: n.reads}).run)
	n.tasks.Go(n.stateChecker.run)
	n.tasks.Go(n.compactLoop)
	n.tasks.Go(n.witness.run)
	if n.files.OnDisk() {
		n.tasks.Go((&scrubber{replica: r, transfer: n.transfer}).run)
		n.tasks.Go(n.witness.keepWatermark)
	}
	n.startFailover()
	go n.watchStore() // not a task: it may stop the node, and stopping waits for all tasks
}

// abandon releases what a failed start had taken.
func (n *Node) abandon() error {
	var errs []error
	if n.cancel != nil {
		n.cancel()
	}
	n.metrics.unregister()
	if n.cfg.LinkListener != nil {
		errs = append(errs, n.cfg.LinkListener.Close())
	}
	if t, ok := n.cfg.Transport.(raft.WithClose); ok {
		errs = append(errs, t.Close())
	}
	if n.files != nil {
		errs = append(errs, n.files.Close())
	}
	return errors.Join(errs...)
}

// bootstrap makes this server the only voter of a new cluster, if it was asked
// to and nothing is there yet.
func (n *Node) bootstrap() error {
	if !n.cfg.Bootstrap {
		return nil
	}
	exists, err := raft.HasExistingState(n.files.Log, n.files.Stable, n.files.Snapshots)
	if err != nil {
		return fmt.Errorf("look for state: %w", err)
	}
	if exists {
		return nil
	}
	one := raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: raft.ServerID(n.cfg.ID), Address: raft.ServerAddress(n.cfg.Address),
	}}}
	rc := n.cfg.raftConfig(n.timing)
	if err := raft.BootstrapCluster(rc, n.files.Log, n.files.Stable, n.files.Snapshots, n.cfg.Transport, one); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	return nil
}

// ID is the server's Raft ID.
func (n *Node) ID() string { return n.cfg.ID }

// Name is the server's name.
func (n *Node) Name() string { return n.cfg.Name }

// watchStore stops the node when its state machine meets an entry that it cannot apply.
// If it skipped the entry, its state would differ from the others'.
func (n *Node) watchStore() {
	select {
	case <-n.ctx.Done():
	case <-n.store.Halted():
		n.fail(n.store.Err())
		n.logger.Error("state machine halted, stopping", "error", n.store.Err())
		ctx, cancel := context.WithTimeout(context.Background(), 2*n.timing.Transport)
		defer cancel()
		if err := n.Shutdown(ctx); err != nil {
			n.logger.Error("stop", "error", err)
		}
	}
}

// Shutdown hands leadership over if this server has it, stops everything and
// waits for it, or until the context ends. It may be called more than once.
func (n *Node) Shutdown(ctx context.Context) error {
	first := false
	n.stopOnce.Do(func() { first = true })
	if first {
		n.draining.Store(true)
		n.transfer.handOver(ctx)
		go n.stop()
	}
	select {
	case <-n.stopped:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("stop server: %w", ctx.Err())
	}
}

// stop ends everything. Proposals end before Raft does: when Raft shuts down it never
// completes a proposal that it has not read, and somebody would wait for it.
func (n *Node) stop() {
	defer close(n.stopped)
	n.cancel()
	n.batch.close()
	n.peers.links.Close()
	if err := n.linkServer.Close(); err != nil {
		n.logger.Debug("close links", "error", err)
	}
	n.tasks.Wait()
	if err := n.raft.Shutdown().Error(); err != nil {
		n.logger.Error("stop raft", "error", err)
	}
	n.metrics.unregister()
	if n.files.OnDisk() {
		n.markCommitted()
	}
	if err := n.files.Close(); err != nil {
		n.logger.Error("close storage", "error", err)
	}
	n.logger.Info("stopped", "server", n.cfg.Name)
}
