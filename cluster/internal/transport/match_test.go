package transport

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// TestAppendCommitsOnlyWhatMatches: the follower's log may go on with entries of another leader.
func TestAppendCommitsOnlyWhatMatches(t *testing.T) {
	transport := Transport{layer: &streamLayer{}}
	transport.layer.host.Store(noHost(time.Second))
	for _, c := range []struct{ entries, commit, want uint64 }{{0, 11, 10}, {2, 20, 12}, {2, 11, 11}} {
		req := &raft.AppendEntriesRequest{PrevLogEntry: 10, PrevLogTerm: 2, Entries: make([]*raft.Log, c.entries), LeaderCommitIndex: c.commit}
		if transport.correctAppend(req); req.LeaderCommitIndex != c.want || req.PrevLogEntry != 10 {
			t.Errorf("%+v: the request follows entry %d and commits %d", c, req.PrevLogEntry, req.LeaderCommitIndex)
		}
	}
}
