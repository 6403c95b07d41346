package transport

import (
	"errors"
	"io"

	"github.com/hashicorp/raft"
)

// hashicorp/raft omits three of the paper's rules for followers. They are applied here, on the
// receiving side, so they hold with a leader of any release.

// errRedundantSnapshot is the response to a snapshot that became redundant while it waited for Raft.
var errRedundantSnapshot = errors.New("redundant snapshot: this server already has its last entry")

// correctAppend lets a request commit only what it has shown to match: Raft would commit up to the
// end of this log. It also matches the previous entry against an installed snapshot, which Raft
// does only until the log has another last entry.
func (t *Transport) correctAppend(req *raft.AppendEntriesRequest) {
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries)))
	if t.hasInstalled(req.PrevLogEntry, req.PrevLogTerm) {
		req.PrevLogEntry, req.PrevLogTerm = 0, 0 // Raft compares nothing then
	}
}

func (t *Transport) hasInstalled(index, term uint64) bool {
	host := t.layer.host.Load()
	return host.Disk != nil && host.Disk.BeginsAfter(index, term) && host.Applied() >= index
}

// redundant reports whether this server already agrees with a snapshot up to its last entry. Raft
// would install it and delete the entries that follow, which may have been acknowledged.
func (t *Transport) redundant(req *raft.InstallSnapshotRequest) bool {
	d := t.layer.host.Load().Disk
	return d != nil && d.Contains(req.LastLogIndex, req.LastLogTerm) || t.hasInstalled(req.LastLogIndex, req.LastLogTerm)
}

// skipSnapshot acknowledges a redundant snapshot of the current leader, and reports whether it did.
func (t *Transport) skipSnapshot(rpc raft.RPC) bool {
	req, ok := rpc.Command.(*raft.InstallSnapshotRequest)
	if !ok || !t.redundant(req) || !t.layer.host.Load().Disk.InTerm(req.Term, func() {}) {
		return false
	}
	_, err := io.Copy(io.Discard, rpc.Reader)
	header := raft.RPCHeader{ProtocolVersion: req.ProtocolVersion}
	rpc.Respond(&raft.InstallSnapshotResponse{RPCHeader: header, Term: req.Term, Success: err == nil}, err)
	return true
}
