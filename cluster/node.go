package cluster

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

// Node is one server of the cluster. All methods are safe for concurrent use.
// Shutdown must be called, also after the node has stopped by itself.
type Node struct {
	cfg     Config
	timing  Timing // scaled
	logger  hclog.Logger
	metrics *metrics
	life    // its context, its goroutines and its end

	// The log and the state that comes from it.
	files   *storage.Files
	disk    *disk // files, as Raft sees them
	raft    *raft.Raft
	store   *fsm.Store
	machine *machine  // store, as Raft sees it
	keys    *keychain // nil if nothing is sealed
	clock   *clock

	// Who is there, and who leads.
	leadership atomic.Pointer[leadership]
	links      *links // to the other servers
	linkServer *linkServer
	detector   *detector
	where      whereabouts
	quorum     *rounds     // asks whether there is a majority
	trust      trust       // whether this server's own state is right
	caughtUp   atomic.Bool // a read index has succeeded since the start
	serving    *serving

	// What this server does for others. Each has a file of its own.
	batch         *batcher   // commands on their way into the log
	forwarder     *forwarder // requests on their way to the leader, and at it
	reads         *reader    // read indexes
	members       *members
	commandLevels *commandLevels
	live          *liveness // of agents
	paths         *apiPaths // for agents and administrators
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
	n := &Node{cfg: cfg, life: life{done: make(chan struct{})}}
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
	n.clock = newClock(n.store)
	n.batch = newBatcher(n)
	n.forwarder = newForwarder(n)
	n.members = newMembers(n)
	n.commandLevels = &commandLevels{node: n}
	n.paths = &apiPaths{node: n}
	n.where.node = n
	n.serving = newServing(n)
	n.live = newLiveness(n)
	n.links = newLinks(n.cfg.DialLink, n.timing.Transport)
	if n.metrics, err = newMetrics(n); err != nil {
		return err
	}
	n.reads = newReader(n)
	n.quorum = newRounds(&n.tasks, n.askForMajority, nil)
	n.detector = newDetector(n)
	n.trust.node, n.trust.lost = n, make(chan struct{}, 1)
	if err := n.trust.resume(); err != nil {
		return err
	}
	if err := n.commandLevels.checkBuild(); err != nil {
		return err
	}
	if err := n.startRaft(); err != nil {
		return err
	}
	n.startTasks()
	return nil
}

// startRaft gives the log and the state machine to Raft. If Raft does not start, the
// error says what is wrong with them.
func (n *Node) startRaft() (err error) {
	var machine raft.FSM = n.machine
	var sealed *sealedStore
	if n.cfg.Keys != nil {
		n.keys = newKeychain(n)
		sealed = newSealedStore(n.machine, n.keys)
		machine = sealed
	}
	n.disk = newDisk(n.ctx, n.files, n.timing, n.trust.problem, n.logger)
	n.disk.unreadable = n.unreadable
	if t, ok := n.cfg.Transport.(*Transport); ok {
		where := n.where.of
		t.layer.where.Store(&where)
		t.disk.Store(n.disk)
	}
	n.raft, err = raft.NewRaft(n.cfg.raftConfig(n.timing), machine, n.replicationLog(), n.disk, n.files.Snapshots, n.cfg.Transport)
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
	n.disk.pace.raft.Store(n.raft)
	if t, ok := n.cfg.Transport.(*Transport); ok {
		applied := n.raft.AppliedIndex
		t.applied.Store(&applied)
	}
	if n.keys != nil {
		n.keys.raft.Store(n.raft)
	}
	return nil
}

// startTasks starts what runs until the node stops.
func (n *Node) startTasks() {
	if n.keys != nil {
		n.tasks.run(n.keys.keepSealed)
	}
	n.tasks.run(n.commandLevels.keep)
	n.linkServer = newLinkServer(n)
	n.tasks.run(n.watchLeadership)
	n.tasks.run(n.linkServer.run)
	n.tasks.run(n.members.promoteLoop)
	n.tasks.run(n.members.reach.watchLeader)
	n.tasks.run(n.members.removeDeadLoop)
	n.tasks.run(n.keepClock)
	n.tasks.run(n.serving.probe)
	n.tasks.run(n.trust.keepComparing)
	n.tasks.run(n.keepLogShort)
	if n.files.OnDisk() {
		n.tasks.run(n.keepSound)
	}
	n.startDetector()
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

// Ready returns nil if this server's state has caught up with the leader since its start,
// and it is not stopping. Otherwise it returns the reason. See also CanServe.
func (n *Node) Ready() error {
	switch {
	case n.store.Err() != nil:
		return n.store.Err()
	case n.draining.Load(), n.ctx.Err() != nil:
		return ErrStopped
	case !n.caughtUp.Load():
		return ErrNotReady
	}
	return nil
}

// Shutdown hands leadership over if this server has it, stops everything and
// waits for it, or until the context ends. It may be called more than once.
func (n *Node) Shutdown(ctx context.Context) error {
	first := false
	n.once.Do(func() { first = true })
	if first {
		n.draining.Store(true)
		n.handOver(ctx)
		go n.stop()
	}
	select {
	case <-n.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("stop server: %w", ctx.Err())
	}
}

// stop ends everything. Proposals end before Raft does: when Raft shuts down it never
// answers a proposal that it has not looked at, and somebody would wait for it.
func (n *Node) stop() {
	defer close(n.done)
	n.cancel()
	n.batch.close()
	n.links.close()
	if err := n.linkServer.http.Close(); err != nil {
		n.logger.Debug("close links", "error", err)
	}
	n.tasks.wait()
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
