package cluster

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// maxSnapshotDelay limits how long a snapshot waits for those of other servers.
const maxSnapshotDelay = time.Minute

// compactLoop takes a snapshot when the log has grown by Config.SnapshotBytes.
// Raft itself counts only entries, and checks only every Timing.Snapshot.
func (r *replica) compactLoop() {
	var took time.Duration
	for r.ctx.Err() == nil {
		r.await(r.ctx, r.files.SnapshotDue())
		if delay := snapshotDelay(r.servers(), raft.ServerID(r.cfg.ID), took); delay > 0 && r.files.NeedsSnapshot() {
			r.pause(nil, delay)
		}
		if r.ctx.Err() != nil || !r.files.NeedsSnapshot() { // the signal may be from before the last snapshot ended
			continue
		}
		began := time.Now()
		err := r.raft.Snapshot().Error()
		if err == nil {
			took = time.Since(began)
		} else if !errors.Is(err, raft.ErrNothingNewToSnapshot) && !errors.Is(err, raft.ErrRaftShutdown) {
			r.logger.Warn("snapshot for log compaction failed; retrying after the next entries", "error", err)
		}
		r.pause(nil, r.timing.Round)
	}
}

// snapshotDelay makes the servers take their snapshots one after the other. Their logs are equal, so
// all disks would be busy at once. The next snapshot may be twice as large as the last, which took so long.
func snapshotDelay(servers []raft.Server, self raft.ServerID, took time.Duration) (delay time.Duration) {
	for _, s := range servers {
		if s.ID < self {
			delay += 2 * took
		}
	}
	return min(delay, maxSnapshotDelay)
}
