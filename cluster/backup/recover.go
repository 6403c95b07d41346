package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/internal/mounts"
	"github.com/shepherd-project/shepherd/cluster/internal/watermark"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

// RecoverConfig is what a recovery works on.
type RecoverConfig struct {
	DataDir string
	Store   fsm.Config
	Now     time.Time
	// AcceptDifference recovers also from a server that was found to differ
	// from the others: for who has no other one and no backup.
	AcceptDifference bool
	// AcceptLoss recovers the sound part of a damaged log. OnLoss must then be set. It is told
	// what is given up before anything changes, and its error ends the recovery.
	AcceptLoss bool
	OnLoss     func(Loss) error
	Logger     hclog.Logger
}

// ErrQuorum is wrapped when a recovery is refused because the cluster needs none.
var ErrQuorum = errors.New("the quorum is not lost")

// Recovery says what a recovery has done.
type Recovery struct {
	Server wire.Server
	// Index and Term are those of the last entry in this server's log. All of
	// it was kept, acknowledged or not.
	Index, Term uint64
	// Newest is the cluster time of the newest write that was kept.
	Newest   time.Time
	Epoch    uint64
	Revision uint64
	// Left are the other members, whose logs do not count any more.
	Left []wire.Server
	// Aside is the directory with the damaged files, if a loss was accepted.
	Aside string
}

// Recover makes a stopped server, one that lost the majority it needs, the
// only member of its cluster, in a new restore epoch. Everything in its log is
// kept; what was acknowledged by the lost servers without it is lost. It
// refuses, with ErrQuorum and before it changes the state, when enough servers
// answer to go on without it, or one is there and does not say how it is. So it
// does, with ErrDiffers, where the majority found this server's state to be
// wrong, and with another error if a running server has a newer log.
// A damaged log needs AcceptLoss, and is refused while any other server runs. Damage that costs nothing
// is repaired and recorded before any refusal, as a start would do.
// The directory may be a copy whose cluster still runs, so the result is unconfirmed; see fsm.RestoreKey.
// Cut off midway, it can be run again.
func Recover(ctx context.Context, c RecoverConfig) (_ *Recovery, err error) {
	if err := mounts.Guard(c.DataDir, hclog.NewNullLogger()); err != nil { // the server's start logs the same
		return nil, err
	}
	h, err := join.OpenHome(c.DataDir)
	if errors.Is(err, storage.ErrInUse) {
		return nil, fmt.Errorf("stop the server first: %w", err)
	}
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, h.Close()) }()
	if h.Empty() || !h.HasLog() {
		return nil, fmt.Errorf("there is no server to recover in %s; is --data-dir that of a server?", c.DataDir)
	}
	r := &recovery{cfg: c, logger: c.Logger, store: fsm.New(c.Store), keys: h.Keys, out: Recovery{Server: wire.Server{ID: h.ID(), Name: h.Name(), Address: h.Address()}}}
	defer func() { err = errors.Join(err, r.closeFiles()) }()
	if err := r.open(ctx, h); err != nil {
		return nil, err
	}
	var left []string
	for _, s := range r.out.Left {
		left = append(left, s.ID)
	}
	if err := watermark.Detach(c.DataDir); err != nil {
		return nil, err
	}
	if err := h.LeaveBehind(left); err != nil {
		return nil, err
	}
	if err := r.run(c.Now); err != nil {
		return nil, fmt.Errorf("recover the log in %s: %w", c.DataDir, err)
	}
	if r.differs {
		if err := consensus.ForgetDifference(r.files.Stable); err != nil {
			return nil, fmt.Errorf("recover the log in %s: %w", c.DataDir, err)
		}
	}
	return &r.out, nil
}

type recovery struct {
	cfg     RecoverConfig
	logger  hclog.Logger
	files   *storage.Files // nil while they are closed
	store   *fsm.Store
	keys    *seal.Ring
	conf    raft.Configuration // the latest in the log
	differs bool               // the majority has found this server's state to be wrong
	out     Recovery
}

// open opens and reads the log, and checks that it may be recovered.
func (r *recovery) open(ctx context.Context, h *join.Home) error {
	salvage, err := r.inspect(h) // first, because opening the log reads no snapshot's state
	if err != nil {
		return err
	}
	if salvage != nil {
		return r.openDamaged(ctx, h, salvage)
	}
	if err := r.openWhole(h); err != nil {
		return err
	}
	if err := h.RenewAdmin(r.cfg.Now); err != nil { // the other members are asked with it
		return err
	}
	if err := r.checkLost(ctx, h); err != nil {
		return err
	}
	return r.checkDifference(r.files.Stable)
}

func (r *recovery) storageConfig() *storage.Config {
	cfg := storage.DefaultConfig()
	cfg.DataDir = r.cfg.DataDir
	return &cfg
}

func (r *recovery) openWhole(h *join.Home) error {
	files, err := storage.Open(r.storageConfig(), h.ID(), r.logger)
	if err != nil {
		return err
	}
	r.files = files
	if err := r.readLog(); err != nil {
		return fmt.Errorf("read the log in %s: %w", r.cfg.DataDir, err)
	}
	return nil
}

func (r *recovery) closeFiles() error {
	files := r.files
	if files == nil {
		return nil
	}
	r.files = nil
	return files.Close()
}

func (r *recovery) checkDifference(values raft.StableStore) error {
	differs, err := consensus.DiffersAs(values)
	r.differs = differs != ""
	if err != nil || !r.differs || r.cfg.AcceptDifference {
		return err
	}
	return fmt.Errorf("%w, so a cluster recovered from it would hold wrong objects (details: %s). Recover another surviving "+
		"server, or restore a backup; if there is neither, --accept-different-state recovers this one", consensus.ErrDiffers, differs)
}

// readLog finds the last entry and the latest configuration.
func (r *recovery) readLog() error {
	snapshots, err := r.files.Snapshots.List()
	if err != nil {
		return err
	}
	var conf raft.Configuration
	r.out.Index, r.out.Term = 0, 0
	if len(snapshots) > 0 {
		r.out.Index, r.out.Term, conf = snapshots[0].Index, snapshots[0].Term, snapshots[0].Configuration
	}
	last, err := r.files.Log.LastIndex()
	if err != nil {
		return err
	}
	for i := r.out.Index + 1; i <= last; i++ {
		var e raft.Log
		if err := r.files.Log.GetLog(i, &e); err != nil {
			return fmt.Errorf("entry %d: %w", i, err)
		}
		r.out.Index, r.out.Term = e.Index, e.Term
		if e.Type == raft.LogConfiguration {
			conf = raft.DecodeConfiguration(e.Data)
		}
	}
	if r.out.Index == 0 {
		return errors.New("it is empty")
	}
	r.setMembers(conf)
	return nil
}

// setMembers takes the latest configuration.
func (r *recovery) setMembers(conf raft.Configuration) {
	r.conf, r.out.Left = conf, nil
	for _, s := range conf.Servers {
		if string(s.ID) != r.out.Server.ID {
			r.out.Left = append(r.out.Left, wire.Server{ID: string(s.ID), Name: consensus.ServerName(string(s.ID)), Address: string(s.Address)})
		}
	}
}

// run replays the log and writes it down as a snapshot with one member.
func (r *recovery) run(now time.Time) error {
	rc := raft.DefaultConfig()
	rc.LocalID, rc.Logger = raft.ServerID(r.out.Server.ID), r.logger.Named("raft")
	address, transport := raft.NewInmemTransport(raft.ServerAddress(r.out.Server.Address)) // for its encoding of addresses
	one := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(r.out.Server.ID), Address: address}}}
	machine := &epochMachine{Store: r.store, keys: r.keys, begin: func() error {
		if err := r.store.Err(); err != nil {
			return err
		}
		r.out.Newest = r.store.View().Time()
		r.out.Epoch = consensus.NextEpoch(r.store.View().Epoch(), now)
		err := consensus.BeginEpoch(r.store, r.out.Epoch, r.out.Index, r.out.Term, r.out.Left, false)
		if err == nil {
			err = markUnconfirmed(r.store, r.out.Index, r.out.Term)
		}
		r.out.Revision = r.store.View().Revision()
		return err
	}}
	err := raft.RecoverCluster(rc, machine, r.files.Log, r.files.Stable, afterLog{r.files.Snapshots}, transport, one)
	return errors.Join(err, transport.Close())
}

// afterLog puts the snapshot of a recovery one entry after the log's end. If the recovery dies before it has deleted
// the log, the next start does that. A server that joins would otherwise replay the log, and miss the new epoch.
type afterLog struct{ raft.SnapshotStore }

func (s afterLog) Create(
	version raft.SnapshotVersion, index, term uint64, servers raft.Configuration, at uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	return s.SnapshotStore.Create(version, index+1, term, servers, at, t)
}

// epochMachine opens what is sealed, and begins a new epoch when the log has
// been replayed: Raft takes its snapshot then.
type epochMachine struct {
	*fsm.Store
	keys   *seal.Ring
	opener seal.Opener
	begin  func() error
}

func (m *epochMachine) Apply(l *raft.Log) any {
	plain, err := m.opener.Open(l.Data, m.keys.Get)
	if err != nil {
		m.Halt(fmt.Errorf("entry %d: %w", l.Index, err)) // Snapshot says so
		return m.Err()
	}
	opened := *l
	opened.Data = plain
	return m.Store.Apply(&opened)
}

func (m *epochMachine) Restore(r io.ReadCloser) error {
	plain, err := seal.OpenSnapshot(r, m.keys.Get)
	if err != nil {
		return err
	}
	return m.Store.Restore(plain)
}

func (m *epochMachine) Snapshot() (raft.FSMSnapshot, error) {
	if err := m.begin(); err != nil {
		return nil, err
	}
	plain, err := m.Store.Snapshot()
	key, sealed := m.keys.Keys().Newest()
	if err != nil || !sealed {
		return plain, err
	}
	return seal.NewSnapshot(plain, key), nil
}
