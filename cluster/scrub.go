package cluster

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/internal/repairlog"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// The scrubber reads the log and the snapshots in the background, and at once after a read has
// met damage. A running server repairs from its memory: the state, the votes and the latest
// entries. If that is not enough it stops with storage.ErrDamaged, and its owner repairs the
// files from the peers.

const (
	// scrubInterval is the shortest pause between two passes. Large files get a pause of
	// scrubDuty times the pass, up to maxScrubInterval.
	scrubInterval    = 20 * time.Second
	scrubDuty        = 200
	maxScrubInterval = time.Hour
)

// Files are this server's log and snapshots, for peers that repair theirs.
func (n *Node) Files() storage.Copy { return n.files }

// keepSound scrubs and repairs until the node stops.
func (n *Node) keepSound() {
	for wait := scrubInterval; ; {
		if n.pause(n.files.Suspect(), wait); n.ctx.Err() != nil {
			return
		}
		begun := time.Now()
		found, err := n.files.Scrub(n.ctx)
		wait = min(max(scrubInterval, scrubDuty*time.Since(begun)), maxScrubInterval)
		switch {
		case err != nil:
			n.logger.Warn("cannot verify the Raft log and the snapshots", "error", err)
		case len(found) > 0:
			n.repair(found)
			wait = 0 // verify the result
		default:
			n.disk.setDamage(nil)
			n.markCommitted()
		}
		n.pause(nil, n.timing.Round)
	}
}

func (n *Node) markCommitted() {
	if err := n.files.MarkCommitted(n.store.Applied()); err != nil {
		n.logger.Debug("cannot record the commit index", "error", err) // writes of entries report a bad disk
	}
}

// repair makes one attempt.
func (n *Node) repair(found []*storage.Damage) {
	if first := n.disk.setDamage(found[0]); first {
		for _, d := range found {
			n.logger.Error("a file is corrupt; repairing it from memory", "file", d.Path, "cause", d.Cause())
		}
	}
	n.handOver(n.ctx)
	n.pauseUnder(n.ctx, nil, repairlog.Delay(n.cfg.DataDir, n.cfg.Wall()))
	for _, d := range found {
		fix, action := n.files.DropSnapshots, "replaced by a snapshot of the state in memory"
		ofLog := filepath.Base(d.Path) == storage.LogFile
		if ofLog {
			fix, action = n.files.RewriteLog, "written anew from memory"
		}
		err := n.withSnapshot(fix, ofLog)
		switch {
		case n.ctx.Err() != nil:
			return
		case errors.Is(err, storage.ErrDamaged):
			n.store.Halt(d)
			<-n.ctx.Done()
			return
		case err != nil:
			n.logger.Error("cannot repair a corrupt file; retrying: "+remedy(err), "file", d.Path, "error", err)
			n.pause(nil, scrubInterval)
			return
		}
		repairlog.Add(n.cfg.DataDir, n.cfg.Wall(), n.logger, action, d)
	}
}

// withSnapshot runs fix, and again after a new snapshot if it needs one. It returns
// storage.ErrDamaged only if memory cannot help: memory may hold the only sound copy.
func (n *Node) withSnapshot(fix func() error, ofLog bool) error {
	damage := fix()
	if !errors.Is(damage, storage.ErrDamaged) || n.store.Err() != nil { // a state that is wrong must not be stored
		return damage
	}
	done := make(chan error, 1)
	go func() { done <- n.raft.Snapshot().Error() }() // not a task: Raft may wait for the damaged file until it is shut down
	_, size := n.files.Snapshots.Latest()
	ctx, cancel := context.WithTimeout(n.ctx, n.timing.Propose+time.Duration(size>>20)*time.Second)
	defer cancel()
	select {
	case err := <-done:
		if err != nil && !(ofLog && errors.Is(err, raft.ErrNothingNewToSnapshot)) {
			return fmt.Errorf("take a snapshot: %w", err)
		}
	case <-ctx.Done():
		if !ofLog || len(voters(n.servers())) < 2 {
			return fmt.Errorf("take a snapshot: %w", ctx.Err())
		}
	}
	return fix()
}

// checkStart returns storage.ErrDamaged if entries are missing between the snapshot and the log.
func (n *Node) checkStart() error {
	first, err := n.files.Log.FirstIndex()
	if snapshot, _ := n.files.Snapshots.Latest(); err == nil && first > snapshot+1 {
		dir := filepath.Join(n.cfg.DataDir, storage.SnapshotDir)
		return storage.Explain("use", dir, storage.Blame(dir, fmt.Errorf("the log begins with entry %d, and no snapshot has the entries before it", first)))
	}
	return err
}

// unreadable is what Raft gets for an entry that is damaged. One that the snapshot covers counts
// as compacted, so a follower is sent the snapshot. Raft panics if it cannot read an entry that
// it has to apply. So this server then stops applying and writing, and Raft gets an entry of
// term 0, which batchOf refuses to send.
func (n *Node) unreadable(r *raft.Raft, index uint64, entry *raft.Log, damage error) error {
	if snapshot, _ := n.files.Snapshots.Latest(); index <= min(snapshot, r.AppliedIndex()) {
		return raft.ErrLogNotFound
	}
	t, ok := n.cfg.Transport.(*Transport)
	if !ok || index <= r.AppliedIndex() {
		return damage
	}
	n.disk.letGo.Store(true)
	t.layer.open.closeAll()
	n.store.Halt(storage.Blame(filepath.Join(n.cfg.DataDir, storage.LogFile), damage))
	*entry = raft.Log{Index: index, Type: raft.LogNoop}
	return nil
}
