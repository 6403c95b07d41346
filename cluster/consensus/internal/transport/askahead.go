package transport

import (
	"bytes"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Raft stores a candidate's term and vote, and only then asks the voters, who store theirs. Here the
// requests go out during the candidate's write. Raft later sends the same requests, and gets those responses.
// So no vote counts before the candidate's own is stored.
//
// The voters enter the new term although the candidate's write may never end. That would depose a leader that is
// only slow, so the elector asks ahead only if the leader's process is gone.
//
// A candidate that crashes before its sync has forgotten that it asked. It has counted nothing in that term, so it may
// vote for another server. If it campaigns in that term again, a voter repeats its vote without comparing logs.
// That is safe: the first log had every committed entry that the voter had, and no leader deletes those.

// Candidacy is what Raft is expected to ask the other voters.
type Candidacy struct {
	ID                  raft.ServerID
	Term                uint64 // in which it campaigns
	LastTerm, LastIndex uint64 // of its log
	Voters              []raft.Server
}

// earlyRequest is one vote request. Whoever claims it first sends it: AskAhead, or Raft by itself.
type earlyRequest struct {
	req     raft.RequestVoteRequest
	claimed atomic.Bool
	done    chan struct{} // closed when the fields below are set
	resp    raft.RequestVoteResponse
	err     error
}

// AskAhead prepares the vote requests of a campaign. Call it before Elect, and send if that has succeeded.
// Neither waits, and neither may be called during Close.
func (t *Transport) AskAhead(candidacy Candidacy) (send func()) {
	address := t.EncodePeer(candidacy.ID, t.LocalAddr())
	req := raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(candidacy.ID), Addr: address},
		Term:      candidacy.Term, LastLogTerm: candidacy.LastTerm, LastLogIndex: candidacy.LastIndex,
		Candidate: address, LeadershipTransfer: true,
	}
	requests := make([]*earlyRequest, len(candidacy.Voters))
	for i, voter := range candidacy.Voters {
		requests[i] = &earlyRequest{req: req, done: make(chan struct{})}
		t.earlyRequests.Store(voter.ID, requests[i])
	}
	return func() {
		if t.cannotCampaign(req.ID, req.LastLogTerm, req.LastLogIndex) != nil {
			return
		}
		for i, early := range requests {
			if !early.claimed.Swap(true) {
				t.wg.Go(func() {
					defer close(early.done)
					early.err = t.sendVoteRequest(candidacy.Voters[i].ID, candidacy.Voters[i].Address, &early.req, &early.resp)
				})
			}
		}
	}
}

// askVoter returns the response to the same request if that was sent ahead, and else sends it.
func (t *Transport) askVoter(id raft.ServerID, target raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if stored, ok := t.earlyRequests.LoadAndDelete(id); ok {
		early := stored.(*earlyRequest)
		wasSent := early.claimed.Swap(true)
		if wasSent && sameRequest(&early.req, req) {
			<-early.done
			*resp = early.resp
			return early.err
		}
	}
	return t.sendVoteRequest(id, target, req, resp)
}

func sameRequest(a, b *raft.RequestVoteRequest) bool {
	sameCandidate := bytes.Equal(a.ID, b.ID) && bytes.Equal(a.Addr, b.Addr)
	sameLog := a.LastLogTerm == b.LastLogTerm && a.LastLogIndex == b.LastLogIndex
	return sameCandidate && sameLog && a.Term == b.Term && a.LeadershipTransfer == b.LeadershipTransfer
}
