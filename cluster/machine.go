package cluster

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

// machine is the state machine as Raft sees it. It also notes the index at which the
// configuration was last changed. Whoever changes the members gives that index to Raft,
// which refuses the change if the configuration is another one by then. Raft itself does
// not tell the index: its GetConfiguration always gives 0, which turns that check off.
type machine struct {
	*fsm.Store
	steps *storage.Snapshots // gets the times that snapshots take; may be nil
	index atomic.Uint64      // of the last configuration that was applied; 0: only a snapshot has it
}

// Snapshot is the store's. No entry is applied until it returns.
func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	defer m.steps.Timed("stop")()
	return m.Store.Snapshot()
}

// Restore is the store's.
func (m *machine) Restore(r io.ReadCloser) error {
	defer m.steps.Timed("restore")()
	return m.Store.Restore(r)
}

// ApplyBatch applies entries, of commands and of configurations.
func (m *machine) ApplyBatch(logs []*raft.Log) []any {
	out := m.Store.ApplyBatch(logs)
	for _, l := range logs {
		if l.Type == raft.LogConfiguration {
			m.index.Store(l.Index)
		}
	}
	return out
}

// configuration is the members at one index. A change of the members is decided on it,
// and Raft refuses the change if the index is no longer the latest.
type configuration struct {
	index   uint64
	servers []raft.Server
}

// configuration returns the latest configuration. This server must lead, with its state
// complete. The index is read first: if the members change before they are read, the
// index is too old, and Raft refuses what was decided.
func (m *members) configuration() (configuration, error) {
	n := m.node
	index := n.machine.index.Load()
	snapshots, err := n.files.Snapshots.List()
	if err != nil {
		return configuration{}, fmt.Errorf("look for the configuration in the snapshots: %w", err)
	}
	for _, s := range snapshots {
		index = max(index, s.ConfigurationIndex)
	}
	if index == 0 {
		return configuration{}, fmt.Errorf("%w: it has not applied the configuration", ErrNotLeader)
	}
	return configuration{index, n.servers()}, nil
}

// keepLogShort takes a snapshot as soon as the log has grown by Config.SnapshotBytes.
// Raft itself counts only entries, and looks only every Timing.Snapshot.
func (n *Node) keepLogShort() {
	for n.ctx.Err() == nil {
		select {
		case <-n.files.SnapshotDue():
		case <-n.ctx.Done():
			return
		}
		err := n.raft.Snapshot().Error()
		if err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) && !errors.Is(err, raft.ErrRaftShutdown) {
			n.logger.Warn("snapshot for log compaction failed; retrying after the next entries", "error", err)
		}
		n.pause(nil, n.timing.Round)
	}
}
