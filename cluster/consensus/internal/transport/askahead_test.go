package transport

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestLibraryAsksForVotesAfterItsWrite: a server that cannot store its term asks nobody, and so counts no vote.
func TestLibraryAsksForVotesAfterItsWrite(t *testing.T) {
	withFollower(t, func(l *library) {
		l.network.vote = &raft.RequestVoteResponse{Granted: true}
		stored := make(chan struct{})
		l.store.onSet = func() { <-stored }
		l.call(&raft.TimeoutNowRequest{RPCHeader: header("v")}, nil)
		synctest.Wait()
		l.equal("requests during the write", len(l.network.voteRequests.take()), 0)
		l.equal("state during the write", l.State(), raft.Candidate)
		close(stored)
		synctest.Wait()
		requests := l.network.voteRequests.take()
		expected := raft.RequestVoteRequest{RPCHeader: header("v"), Term: 2, LastLogTerm: 1, LastLogIndex: 5, LeadershipTransfer: true}
		l.equal("the request is the expected one", len(requests) > 0 && sameRequest(&requests[0], &expected), true)
	})
}

func TestVoteIsAskedForOnce(t *testing.T) {
	for name, c := range map[string]struct {
		sendFirst, resigned bool
		term, lastIndex     uint64 // of Raft's own request
		before, all         int    // how many requests the voter gets
	}{
		"the same request":  {sendFirst: true, term: 3, lastIndex: 5, before: 1, all: 1},
		"the log has grown": {sendFirst: true, term: 3, lastIndex: 6, before: 1, all: 2},
		"another term":      {sendFirst: true, term: 4, lastIndex: 5, before: 1, all: 2},
		"Raft is faster":    {term: 3, lastIndex: 5, all: 1},
		"it may not lead":   {sendFirst: true, resigned: true, term: 3, lastIndex: 5},
	} {
		synctest.Test(t, func(t *testing.T) {
			x, v := connected(t)
			var mu sync.Mutex
			asked := 0
			count := func() int {
				time.Sleep(100 * time.Millisecond) // the network takes time
				mu.Lock()
				defer mu.Unlock()
				return asked
			}
			go func() {
				for {
					select {
					case rpc := <-v.Consumer():
						mu.Lock()
						asked++
						mu.Unlock()
						req := rpc.Command.(*raft.RequestVoteRequest)
						rpc.Respond(&raft.RequestVoteResponse{Term: req.Term, Granted: req.LastLogIndex == 5}, nil)
					case <-v.closed:
						return
					}
				}
			}()
			x.SetResigned(c.resigned)
			send := x.AskAhead(Candidacy{ID: "x", Term: 3, LastTerm: 2, LastIndex: 5, Voters: []raft.Server{{ID: "v", Address: "v:1"}}})
			if c.sendFirst {
				send()
			}
			if got := count(); got != c.before {
				t.Errorf("%s: %d requests came ahead", name, got)
			}
			req := raft.RequestVoteRequest{
				RPCHeader: raft.RPCHeader{ID: []byte("x"), Addr: []byte("x:1")},
				Term:      c.term, LastLogTerm: 2, LastLogIndex: c.lastIndex, LeadershipTransfer: true,
			}
			var resp raft.RequestVoteResponse
			err := x.RequestVote("v", "v:1", &req, &resp)
			send()
			if got := count(); got != c.all || (err != nil) != c.resigned {
				t.Errorf("%s: %d requests, %v", name, got, err)
			}
			if err == nil && (resp.Term != c.term || resp.Granted != (c.lastIndex == 5)) {
				t.Errorf("%s: Raft got the response to another request: %+v", name, resp)
			}
		})
	}
}
