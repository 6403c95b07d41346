package cluster

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// voteTries is how often a request for a vote is sent at most. The pool may hold
// maxPool connections that the peer has closed long ago, and each of them makes one try
// fail.
const voteTries = maxPool + 3

// votePause is the wait before each further try.
const votePause = 5 * time.Millisecond

// errNotNow is returned by Elect when allowed returns false.
var errNotNow = errors.New("the server must not start an election now")

// Elect makes the local Raft stand for election at once, by the call that a transfer of
// leadership sends. Raft obeys it in any state, even as a leader. So allowed is asked
// again and again until Raft takes the call. Elect fails if Raft has not taken it
// before the context ends, for example because Raft has shut down.
func (t *Transport) Elect(ctx context.Context, id raft.ServerID, address raft.ServerAddress, allowed func() bool) error {
	answers := make(chan raft.RPCResponse, 1)
	rpc := raft.RPC{
		Command: &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: t.EncodePeer(id, address),
		}},
		RespChan: answers,
	}
	again := time.NewTicker(votePause)
	defer again.Stop()
	for taken := false; !taken; {
		if !allowed() {
			return errNotNow
		}
		select {
		case t.calls <- rpc:
			taken = true
		case <-again.C: // Raft is busy: ask allowed again
		case <-t.closed:
			return raft.ErrTransportShutdown
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	select {
	case answer := <-answers:
		return answer.Error
	case <-t.closed:
		return raft.ErrTransportShutdown
	case <-ctx.Done():
		return ctx.Err()
	}
}

// unfit returns an error while this server should not become the leader.
func (t *Transport) unfit() error {
	if t.resigned() {
		return errResigned
	}
	if d := t.disk.Load(); d != nil {
		return d.fit()
	}
	return nil
}

// RequestVote asks a peer for its vote.
func (t *Transport) RequestVote(id raft.ServerID, target raft.ServerAddress, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if err := t.unfit(); err != nil {
		return err
	}
	return t.retryVote(func() error {
		begun := time.Now()
		err := t.NetworkTransport.RequestVote(id, t.route(id, target), req, resp)
		if d := t.disk.Load(); d != nil && err == nil {
			d.pace.voted(time.Since(begun))
		}
		return err
	})
}

// RequestPreVote asks a peer whether it would vote.
func (t *Transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if err := t.unfit(); err != nil {
		return err
	}
	return t.retryVote(func() error { return t.NetworkTransport.RequestPreVote(id, t.route(id, target), req, resp) })
}

// retryVote sends a request for a vote again if it failed on an old connection. Raft
// itself would ask again only in its next election. It does not try again if the peer
// refuses connections, if another server answers at its address, or if a whole timeout
// has passed.
func (t *Transport) retryVote(send func() error) error {
	deadline := time.Now().Add(t.timeout)
	for try := 1; ; try++ {
		err := send()
		if err == nil || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, errOther) ||
			errors.Is(err, raft.ErrTransportShutdown) || try >= voteTries || !time.Now().Before(deadline) {
			return err
		}
		if try > maxPool {
			pause := time.NewTimer(votePause)
			select {
			case <-pause.C:
			case <-t.closed:
				pause.Stop()
				return err
			}
		}
		t.voteRetries.Add(1)
	}
}
