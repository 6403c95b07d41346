package transport

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// These tests pin what the wrappers assume of hashicorp/raft, its faults included. If one fails
// after an upgrade, README.md names the wrapper to adapt or to delete.

func TestLibraryChecksMembershipByIDAndVotesByAddress(t *testing.T) {
	withLibrary(t, threeVoters, &scriptedNetwork{}, func(l *library) {
		for _, id := range []string{"unknown", "n"} {
			l.equal("pre-vote for "+id, l.preVotes(header(id), 2, 9), false)
			l.equal("vote for "+id, l.votes(header(id), 2, 9), false)
		}
		first, second := header("first"), header("second")
		first.ID, second.ID = []byte("v"), []byte("v")
		l.equal("pre-vote under a voter's ID", l.preVotes(first, 3, 9), true)
		l.equal("vote for an older log", l.votes(first, 3, 0), false)
		l.equal("vote under a voter's ID", l.votes(first, 3, 9), true)
		l.equal("vote for another address", l.votes(second, 3, 9), false)
	})
}

func TestLibraryVotesAndFollowsAsANonvoter(t *testing.T) {
	members := []raft.Server{{ID: "v", Address: "v", Suffrage: raft.Nonvoter}, {ID: "y", Address: "y"}}
	withLibrary(t, members, &scriptedNetwork{}, func(l *library) {
		l.equal("pre-vote", l.preVotes(header("y"), 2, 9), true)
		l.equal("vote", l.votes(header("y"), 2, 9), true)
		l.equal("entries of an unknown leader", l.appendEntries(entries(3, 1, 1, 2)).Success, true)
	})
}

func TestLibraryIgnoresThePeersOfAVote(t *testing.T) {
	network := &scriptedNetwork{vote: &raft.RequestVoteResponse{Term: 3, Granted: true, Peers: []byte("12345678")}}
	withLibrary(t, threeVoters, network, func(l *library) {
		resp := l.call(&raft.RequestVoteRequest{RPCHeader: header("x"), Term: 2, LastLogTerm: 1, LastLogIndex: 9}, nil).(*raft.RequestVoteResponse)
		l.equal("its own vote and peers", []any{resp.Granted, len(resp.Peers)}, []any{true, 0})
		l.call(&raft.TimeoutNowRequest{RPCHeader: header("v")}, nil)
		l.equal("state after votes with peers", l.State(), raft.Leader)
		l.equal("members", l.GetConfiguration().Configuration().Servers, threeVoters)
	})
}

func TestLibraryWritesAVoteInTwoCalls(t *testing.T) {
	withFollower(t, func(l *library) {
		l.equal("vote", l.votes(header("x"), 2, 5), true)
		l.equal("writes of a voter", l.store.take(), []string{"CurrentTerm=2", "LastVoteTerm=2", "LastVoteCand=x"})
		l.equal("a stored vote is repeated for an older log", l.votes(header("x"), 2, 1), true)
		l.call(&raft.TimeoutNowRequest{RPCHeader: header("v")}, nil)
		l.equal("writes of a candidate", l.store.take(), []string{"CurrentTerm=3", "LastVoteTerm=3", "LastVoteCand=v"})
	})
}

func TestLibraryCampaignsOnTimeoutNow(t *testing.T) {
	withFollower(t, func(l *library) {
		l.call(&raft.TimeoutNowRequest{RPCHeader: header("v")}, nil)
		time.Sleep(time.Minute)
		requests := l.network.voteRequests.take()
		l.equal("requests to two unreachable voters", len(requests), 2)
		for _, req := range requests {
			l.equal("the request overrides a known leader", req.LeadershipTransfer, true)
		}
		l.equal("pre-vote for a rival in its own term", l.preVotes(header("y"), 2, 5), true)
	})
}

func TestLibraryWritesTermsOnTheHeartbeatPath(t *testing.T) {
	withFollower(t, func(l *library) {
		heartbeat := func(term uint64) (panicked bool) {
			defer func() { panicked = recover() != nil }()
			l.network.fastPath(raft.RPC{Command: entries(term, 0, 0, 0), RespChan: make(chan raft.RPCResponse, 1)})
			return false
		}
		l.equal("panic in the same term", heartbeat(1), false)
		l.equal("panic in a new term", heartbeat(2), false)
		l.equal("writes", l.store.take(), []string{"CurrentTerm=2"})
		l.store.full.Store(true)
		l.equal("panic on a full disk", heartbeat(3), true)
	})
}

func TestLibraryCommitsBeyondWhatMatches(t *testing.T) {
	withFollower(t, func(l *library) {
		req := entries(2, 2, 1, 2)
		req.LeaderCommitIndex = 9
		l.appendEntries(req)
		l.equal("commit index", l.CommitIndex(), uint64(5))
	})
}

func TestLibraryRejectsCompactedEntries(t *testing.T) {
	withFollower(t, func(l *library) {
		l.equal("compaction", l.store.DeleteRange(1, 3), nil)
		req := entries(1, 3, 1, 6)
		l.equal("after a compacted entry", l.appendEntries(req).Success, false)
		req.PrevLogEntry, req.PrevLogTerm = 0, 0
		l.equal("after entry 0", l.appendEntries(req).Success, true)
		l.equal("writes", l.store.take(), []string{"delete 1-3", "store LogNoop 6-6"})
	})
}

func TestLibraryInstallsAnySnapshot(t *testing.T) {
	withFollower(t, func(l *library) {
		commit := entries(1, 5, 1, 5)
		commit.LeaderCommitIndex = 5
		l.appendEntries(commit)
		l.equal("installed", l.installs(3, nil), true)
		l.equal("applied index", l.AppliedIndex(), uint64(3))
		l.equal("writes", l.store.take(), []string{"delete 1-5"})
	})
}

func TestLibraryKeepsItsLastIndexAfterASnapshot(t *testing.T) {
	withFollower(t, func(l *library) {
		l.store.onDelete = func() { l.equal("snapshot at the deletion", l.Stats()["last_snapshot_index"], "3") }
		l.equal("installed", l.installs(3, nil), true)
		l.equal("last index", l.LastIndex(), uint64(5))
		next := entries(2, 3, 1, 4)
		next.PrevLogEntry, next.PrevLogTerm = 0, 0
		l.equal("the next entry", l.appendEntries(next).Success, false)
		l.equal("a stand-in", l.store.InmemStore.StoreLog(&raft.Log{Index: 4}), nil)
		l.equal("the next entry, over one of term 0", l.appendEntries(next).Success, true)
		l.equal("writes", l.store.take(), []string{"delete 1-5", "CurrentTerm=2", "delete 4-5", "store LogNoop 4-4"})
		l.equal("last index after it", l.LastIndex(), uint64(4))
	})
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestLibraryReadsASnapshotOnItsMainLoop(t *testing.T) {
	withFollower(t, func(l *library) {
		reads := 0
		installed := l.installs(9, readerFunc(func([]byte) (int, error) {
			reads++
			select {
			case l.network.inbound <- raft.RPC{Command: entries(1, 5, 1, 5), RespChan: make(chan raft.RPCResponse, 1)}:
				l.t.Error("Raft took a call while it read a snapshot")
			case <-time.After(time.Second):
			}
			return 0, io.ErrUnexpectedEOF
		}))
		l.equal("installed after a failed read", installed, false)
		l.equal("reads, with the one that drains", reads, 2)
		l.equal("writes", len(l.store.take()), 0)
	})
}

func TestLibraryKeepsItsLastIndexAfterAFailedWrite(t *testing.T) {
	withFollower(t, func(l *library) {
		l.equal("no backoff after a mismatch", l.appendEntries(entries(2, 2, 2, 3)).NoRetryBackoff, true)
		l.store.take()
		l.store.full.Store(true)
		resp := l.appendEntries(entries(2, 2, 1, 3))
		l.equal("success or no backoff after a failed write", resp.Success || resp.NoRetryBackoff, false)
		l.equal("writes", l.store.take(), []string{"delete 3-5", "store LogNoop 3-3"})
		l.equal("last index", l.LastIndex(), uint64(5))
	})
}

func TestLibraryAdoptsAnUnwrittenConfiguration(t *testing.T) {
	withLeader(t, &scriptedNetwork{}, func(l *library) {
		l.store.full.Store(true)
		l.equal("the disk's error", errors.Is(l.AddVoter("n", "n", 0, 0).Error(), syscall.ENOSPC), true)
		synctest.Wait()
		l.equal("entries of the term", l.store.take()[3:], []string{"store LogNoop 2-2", "store LogConfiguration 3-3"})
		l.equal("state", l.State(), raft.Follower)
		l.equal("suffrage", l.GetConfiguration().Configuration().Servers[1].Suffrage, raft.Voter)
	})
}

func TestLibraryBacksOffForTenSeconds(t *testing.T) {
	for _, failure := range []error{nil, io.EOF} {
		var attempts recorder[time.Time]
		withLeader(t, &scriptedNetwork{onEntries: func(_ *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
			attempts.add(time.Now())
			resp.Success = false
			return failure
		}}, func(l *library) {
			time.Sleep(time.Minute)
			at := attempts.take()
			l.equal("the last pause", at[len(at)-1].Sub(at[len(at)-2]).Truncate(160*time.Millisecond), 10240*time.Millisecond)
		})
	}
}

func TestLibraryLeadsOnWhileEntriesAreHeld(t *testing.T) {
	withLeader(t, &scriptedNetwork{onEntries: func(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error {
		time.Sleep(time.Hour)
		return nil
	}}, func(l *library) {
		l.equal("a write", l.Apply(nil, 0).Error(), nil)
		time.Sleep(time.Hour / 2)
		l.equal("heartbeats were sent", l.network.heartbeats.Load() >= 2, true)
	})
}

// The follower rejects the first request, and then takes one entry of each.
func TestLibraryTakesProgressFromTheRequest(t *testing.T) {
	var sent recorder[string]
	var reachable atomic.Bool // not before the leader has stored its first entry
	network := &scriptedNetwork{onEntries: func(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
		if !reachable.Load() {
			return io.EOF
		}
		count := sent.add(fmt.Sprint(len(req.Entries), " after ", req.PrevLogEntry))
		resp.Success, resp.NoRetryBackoff, resp.LastLog = count > 1, true, 9
		req.Entries = req.Entries[:min(len(req.Entries), 1)]
		return nil
	}}
	withLeader(t, network, func(l *library) {
		reachable.Store(true)
		time.Sleep(time.Second)
		l.equal("requests", sent.take()[:3], []string{"1 after 1", "2 after 0", "1 after 1"})
	})
}

func TestLibraryTakesProgressFromALongerRequest(t *testing.T) {
	var sent recorder[uint64]
	var reachable atomic.Bool
	network := &scriptedNetwork{onEntries: func(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
		if !reachable.Load() {
			return io.EOF
		}
		if sent.add(req.PrevLogEntry) == 1 {
			req.Entries = append(req.Entries, &raft.Log{Index: 3, Term: 2})
		}
		resp.Success = true
		return nil
	}}
	withLeader(t, network, func(l *library) {
		l.equal("an entry that Raft has not sent", l.store.InmemStore.StoreLog(&raft.Log{Index: 3, Term: 2, Type: raft.LogNoop}), nil)
		reachable.Store(true)
		time.Sleep(time.Second)
		l.equal("previous entries", sent.take()[:2], []uint64{1, 3})
	})
}

func TestLibraryOnlyPassesOnAppliedEntries(t *testing.T) {
	var sent recorder[raft.LogType]
	withLeader(t, &scriptedNetwork{onEntries: func(req *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
		for _, entry := range req.Entries {
			sent.add(entry.Type)
		}
		return io.EOF
	}}, func(l *library) {
		l.equal("a placeholder", l.store.InmemStore.StoreLog(&raft.Log{Index: 2, Term: 2, Type: logPlaceholder}), nil)
		time.Sleep(time.Second)
		l.equal("the transport got it", slices.Contains(sent.take(), logPlaceholder), true)
	})
	withFollower(t, func(l *library) {
		for _, want := range [][]uint64{{1, 2, 3}, {4, 5}} {
			req := entries(1, 5, 1, 5)
			req.LeaderCommitIndex = slices.Max(want)
			l.store.reads.take()
			l.appendEntries(req)
			l.equal("entries read to be applied", l.store.reads.take(), want)
			l.equal("applied index", l.AppliedIndex(), req.LeaderCommitIndex)
		}
	})
}

// scriptedPipeline returns no futures. While it is blocked, a send takes an hour.
type scriptedPipeline struct {
	responses       chan raft.AppendFuture
	sent            recorder[*raft.AppendEntriesRequest]
	blocked, closed atomic.Bool
}

func (p *scriptedPipeline) AppendEntries(req *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.sent.add(req)
	if p.blocked.Load() {
		time.Sleep(time.Hour)
	}
	return nil, nil
}

func (p *scriptedPipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

func (p *scriptedPipeline) Close() error {
	p.closed.Store(true)
	return nil
}

type scriptedFuture struct {
	req     *raft.AppendEntriesRequest
	success bool
}

func (scriptedFuture) Error() error                          { return nil }
func (scriptedFuture) Start() time.Time                      { return time.Now() }
func (f scriptedFuture) Request() *raft.AppendEntriesRequest { return f.req }
func (f scriptedFuture) Response() *raft.AppendEntriesResponse {
	return &raft.AppendEntriesResponse{Success: f.success}
}

func TestLibraryTakesPipelineProgressFromResponses(t *testing.T) {
	p := &scriptedPipeline{}
	withLibrary(t, oneVoter, &scriptedNetwork{pipeline: p}, func(l *library) {
		p.responses = make(chan raft.AppendFuture)
		l.call(&raft.TimeoutNowRequest{RPCHeader: header("v")}, nil)
		l.equal("the only voter commits entry 3", l.AddVoter("n", "n", 0, 0).Error(), nil)
		l.Apply(nil, 0)
		l.Apply(nil, 0)
		synctest.Wait()
		p.sent.take()
		for _, last := range []uint64{3, 4, 5} { // responses to requests that Raft has not made
			p.responses <- scriptedFuture{entries(2, 2, 2, last), true}
			synctest.Wait()
			l.equal("commit index", l.CommitIndex(), last)
		}
		l.equal("requests that announce the commit at once", len(p.sent.take()), 0)
		time.Sleep(time.Second)
		l.equal("it is repeated 10 times a second or more", len(p.sent.take()) >= 10, true)

		p.blocked.Store(true)
		time.Sleep(time.Second / 4)
		p.responses <- scriptedFuture{entries(2, 5, 2, 5), false}
		time.Sleep(time.Minute)
		l.equal("closed after a failure during a send", p.closed.Load(), false)
	})
}
