package consensus

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/consensus/internal/disk"
	"github.com/shepherd-project/shepherd/cluster/internal/quorum"
	"github.com/shepherd-project/shepherd/cluster/internal/repairlog"
	"github.com/shepherd-project/shepherd/cluster/internal/termlog"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// The scrubber reads the log and the snapshots in the background, and at once after a read has
// met damage. A running server repairs from its memory: the state, the votes and the latest
// entries. If that is not enough it stops with storage.ErrDamaged, and its owner repairs the
// files from the peers.

const (
	// scrubInterval is the shortest pause between two passes. Large files get a pause of
	// scrubDuty times the pass, up to maxScrubInterval. All that a pass reads becomes garbage, so
	// the log is also read at no more than scrubRate bytes a second on average.
	scrubInterval    = 20 * time.Second
	scrubDuty        = 200
	scrubRate        = 256 << 10
	maxScrubInterval = time.Hour
)

// Files are this server's log and snapshots, for peers that repair theirs.
func (n *Node) Files() storage.Copy { return n.files }

type scrubber struct {
	*replica
	transfer *leaderTransfer
}

// run scrubs and repairs until the node stops.
func (s *scrubber) run() {
	if mended := s.files.Mended(); len(mended) > 0 {
		s.repairs.Add(s.cfg.DataDir, s.cfg.Wall(), s.logger, "corrected at the start", mended...)
	}
	for wait := scrubInterval; ; {
		s.pause(s.files.Suspect(), wait)
		if s.ctx.Err() != nil {
			return
		}
		begun := time.Now()
		found, err := s.files.Scrub(s.ctx)
		bySize := time.Duration(s.files.LogBytes()/scrubRate) * time.Second
		wait = min(max(scrubInterval, scrubDuty*time.Since(begun), bySize), maxScrubInterval)
		switch {
		case err != nil:
			s.logger.Warn("cannot verify the Raft log and the snapshots", "error", err)
		case len(found) > 0:
			s.repair(found)
			wait = 0 // verify the result
		default:
			s.disk.SetDamage(nil)
			s.markCommitted()
		}
		s.pause(nil, s.timing.Round)
	}
}

func (r *replica) markCommitted() {
	if err := r.files.MarkCommitted(r.store.Applied()); err != nil {
		r.logger.Debug("cannot record the commit index", "error", err) // writes of entries report a bad disk
	}
}

// repair makes one attempt.
func (s *scrubber) repair(found []*storage.Damage) {
	if first := s.disk.SetDamage(found[0]); first {
		for _, d := range found {
			s.logger.Error("a file is corrupt; repairing it from memory", "file", d.Path, "cause", d.Cause())
		}
	}
	s.noteResignation(termlog.Damaged)
	s.transfer.handOver(s.ctx)
	s.pauseContext(s.ctx, nil, repairlog.Delay(s.cfg.DataDir, s.cfg.Wall()))
	for _, d := range found {
		fix, action := s.files.DropSnapshots, "replaced by a snapshot of the state in memory"
		name := filepath.Base(d.Path)
		ofLog := name == storage.LogFile || name == storage.JournalFile
		if ofLog {
			fix, action = s.files.RewriteLog, "written anew from memory"
		}
		err := s.withSnapshot(fix, ofLog)
		switch {
		case s.ctx.Err() != nil:
			return
		case errors.Is(err, storage.ErrDamaged):
			s.store.Halt(d)
			<-s.ctx.Done()
			return
		case err != nil:
			s.logger.Error("cannot repair a corrupt file; retrying: "+disk.Remedy(err), "file", d.Path, "error", err)
			s.pause(nil, scrubInterval)
			return
		}
		s.repairs.Add(s.cfg.DataDir, s.cfg.Wall(), s.logger, action, d)
	}
}

// RecordRepair logs that the action has repaired other files of the data directory, and records
// that for `sheepctl doctor`.
func (n *Node) RecordRepair(action string, damage ...*storage.Damage) {
	n.repairs.Add(n.cfg.DataDir, n.cfg.Wall(), n.logger, action, damage...)
}

// withSnapshot runs fix, and again after a new snapshot if it needs one. It returns
// storage.ErrDamaged only if memory cannot help: memory may hold the only sound copy.
func (s *scrubber) withSnapshot(fix func() error, ofLog bool) error {
	damage := fix()
	if !errors.Is(damage, storage.ErrDamaged) || s.store.Err() != nil { // a state that is wrong must not be stored
		return damage
	}
	done := make(chan error, 1)
	go func() { done <- s.raft.Snapshot().Error() }() // not a task: Raft may wait for the damaged file until it is shut down
	_, size := s.files.Snapshots.Latest()
	ctx, cancel := context.WithTimeout(s.ctx, s.timing.Propose+time.Duration(size>>20)*time.Second)
	defer cancel()
	select {
	case err := <-done:
		if err != nil && !(ofLog && errors.Is(err, raft.ErrNothingNewToSnapshot)) {
			return fmt.Errorf("take a snapshot: %w", err)
		}
	case <-ctx.Done():
		if !ofLog || len(quorum.Voters(s.servers())) < 2 {
			return fmt.Errorf("take a snapshot: %w", ctx.Err())
		}
	}
	return fix()
}

// checkStart returns storage.ErrDamaged if entries are missing between the snapshot and the log.
func (r *replica) checkStart() error {
	first, err := r.files.Log.FirstIndex()
	if snapshot, _ := r.files.Snapshots.Latest(); err == nil && first > snapshot+1 {
		dir := filepath.Join(r.cfg.DataDir, storage.SnapshotDir)
		return storage.Explain("use", dir, storage.Blame(dir, fmt.Errorf("the log begins with entry %d, and no snapshot has the entries before it", first)))
	}
	return err
}

// unreadable is what Raft gets for an entry that is damaged. One that the snapshot covers counts
// as compacted, so a follower is sent the snapshot. Raft panics if it cannot read an entry that
// it has to apply. So this server then stops applying and writing, and Raft gets an entry of
// term 0, which the transport refuses to send.
func (r *replica) unreadable(started *raft.Raft, index uint64, entry *raft.Log, damage error) error {
	if snapshot, _ := r.files.Snapshots.Latest(); index <= min(snapshot, started.AppliedIndex()) {
		return raft.ErrLogNotFound
	}
	if r.transport == nil || index <= started.AppliedIndex() {
		return damage
	}
	r.disk.Fence()
	r.transport.Abort()
	r.store.Halt(storage.Blame(filepath.Join(r.cfg.DataDir, storage.LogFile), damage))
	*entry = raft.Log{Index: index, Type: raft.LogNoop}
	return nil
}
