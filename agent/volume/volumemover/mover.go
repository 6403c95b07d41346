// Package volumemover does this node's part in the moves of local volumes: it sends them, or receives them.
// api/volume/volumemove has the protocol, and treecopy the copy itself.
//
// A worker keeps no state. After a restart it finds its step in the move's record and on the disk.
package volumemover

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/image/imagepull"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// KnownVolumes is localvolume.Manager.
type KnownVolumes interface {
	All() []*corev1.PersistentVolume
	Find(name string) *corev1.PersistentVolume
}

// Config configures a Mover.
type Config struct {
	NodeName string
	// LocalDir is as in volume.Config.
	LocalDir string
	Known    KnownVolumes
	// Changed is kicked when Known is first filled, and after each change.
	Changed <-chan struct{}
	Volumes *volume.LocalStore
	// Disks is asked for the room of arriving volumes. It may be nil.
	Disks disks.Owner
	// Report stores a report in a volume.
	Report func(ctx context.Context, v *corev1.PersistentVolume, r volumemove.Report) error
	// Addresses returns the IPs of a node.
	Addresses func(node string) []netip.Addr
	// Port is where a target listens.
	Port uint16
	// SetPeers gets the addresses of the other nodes of all moves, whenever they may have changed.
	SetPeers func([]netip.Addr)
	// Barrier is volumetask.Runner.Barrier.
	Barrier func(ctx context.Context, namespace string, claims []string) error
	Puller  *imagepull.Puller
	Logger  hclog.Logger
}

// Mover runs one worker for each move in flight.
type Mover struct {
	cfg    Config
	logger hclog.Logger
	// sweeping is held while copies are removed.
	sweeping sync.Mutex
	// Only Run uses these.
	workers  map[string]*worker // by the move's ID
	kept     []string           // the volumes whose copies the last discard has left
	hasPeers bool
}

// New returns a Mover.
func New(cfg Config) *Mover {
	return &Mover{cfg: cfg, logger: cfg.Logger.Named("move"), workers: map[string]*worker{}}
}

// Run works until ctx ends. The pods must have been adopted, so that their mounts are known.
func (m *Mover) Run(ctx context.Context) {
	var cleaning sync.WaitGroup
	defer cleaning.Wait()
	defer m.stopWorkers(nil)
	for first := true; ; first = false {
		select {
		case <-ctx.Done():
			return
		case <-m.cfg.Changed:
		}
		moves := m.inFlight()
		stopped := m.stopWorkers(moves)
		if incoming := m.incoming(); first || stopped || !slices.Equal(incoming, m.kept) {
			m.kept = incoming
			m.discard(ctx, &cleaning)
		}
		m.publishPeers(moves)
		for id, move := range moves {
			if m.workers[id] == nil {
				m.workers[id] = m.startWorker(ctx, move)
			}
			m.workers[id].update(move)
		}
	}
}

// inFlight returns the moves of this node by their IDs. A move counts once the watch has brought all its volumes.
func (m *Mover) inFlight() map[string]*volumemove.Move {
	moves := map[string]*volumemove.Move{}
	for _, v := range m.cfg.Known.All() {
		move := volumemove.Of(v)
		if !move.InFlight() || m.ownVolumes(move)[0] != v.Name {
			continue
		}
		// One command writes the record to all volumes, but they arrive one by one.
		lags := slices.ContainsFunc(m.ownVolumes(move), func(name string) bool {
			other := volumemove.Of(m.cfg.Known.Find(name))
			return other == nil || other.ID != move.ID || other.Phase != move.Phase
		})
		if !lags {
			moves[move.ID] = move
		} else if w := m.workers[move.ID]; w != nil {
			moves[move.ID] = w.current()
		}
	}
	return moves
}

// ownVolumes returns the names of a move's volumes on this node.
func (m *Mover) ownVolumes(move *volumemove.Move) (names []string) {
	for _, pair := range move.Volumes {
		if move.From == m.cfg.NodeName {
			names = append(names, pair.Source)
		} else {
			names = append(names, pair.Target)
		}
	}
	return names
}

// stopWorkers stops the workers of all other moves, and reports whether there was one.
func (m *Mover) stopWorkers(moves map[string]*volumemove.Move) (stopped bool) {
	for id, w := range m.workers {
		if moves[id] == nil {
			w.stop()
			delete(m.workers, id)
			stopped = true
		}
	}
	return stopped
}

// incoming returns the names of the targets on this node whose moves are in flight.
func (m *Mover) incoming() (names []string) {
	for _, v := range m.cfg.Known.All() {
		if volumemove.IsIncoming(v) {
			names = append(names, v.Name)
		}
	}
	slices.Sort(names)
	return names
}

// discard frees the space of unfinished copies whose moves have ended.
func (m *Mover) discard(ctx context.Context, cleaning *sync.WaitGroup) {
	warn := func(err error) {
		if err != nil && !errors.Is(err, context.Canceled) {
			m.logger.Warn("cannot remove the unfinished copy of a volume", "error", err)
		}
	}
	warn(m.cfg.Volumes.AbandonIncoming(m.kept))
	cleaning.Go(func() {
		m.sweeping.Lock()
		defer m.sweeping.Unlock()
		loop.Guard(m.logger, "unfinished copies", func() { warn(tree.Sweep(ctx, m.cfg.LocalDir)) })
	})
}

func (m *Mover) publishPeers(moves map[string]*volumemove.Move) {
	if len(moves) == 0 && !m.hasPeers {
		return
	}
	var peers []netip.Addr
	for _, move := range moves {
		other := move.From
		if other == m.cfg.NodeName {
			other = move.To
		}
		peers = append(peers, m.cfg.Addresses(other)...)
	}
	slices.SortFunc(peers, netip.Addr.Compare)
	m.cfg.SetPeers(slices.Compact(peers))
	m.hasPeers = len(moves) > 0
}
