package cluster

import (
	"errors"
	"io"
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

// Consumer returns the calls for the local Raft: those from the network, and those of
// Elect.
func (t *Transport) Consumer() <-chan raft.RPC { return t.calls }

// errBusy is the answer to a call that Raft has not taken.
var errBusy = errors.New("raft is not accepting RPCs: it may be blocked on its disk")

// forward hands calls from the network to Raft until the transport is closed.
func (t *Transport) forward() {
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			t.wg.Go(func() { t.hand(rpc) }) // a call that waits must not hold up the others
		case <-t.closed:
			return
		}
	}
}

// hand gives a call to Raft's main loop. When the sender has stopped waiting, it
// refuses the call, so that the connection is not blocked for as long as Raft waits for
// its disk.
func (t *Transport) hand(rpc raft.RPC) {
	if req, ok := rpc.Command.(*raft.RequestVoteRequest); ok {
		req.Addr = []byte(memberAt(raft.ServerID(req.ID), raft.ServerAddress(req.Addr)))
	}
	if rpc.Reader != nil {
		rpc = t.interruptible(rpc)
	}
	screened, err := t.screen(rpc)
	if err == nil {
		err = t.offer(screened)
	}
	if err != nil {
		turnAway(rpc, err)
	}
}

// offer waits until Raft takes the call, or the transport is closed.
func (t *Transport) offer(rpc raft.RPC) error {
	t.waiting.Add(1)
	defer t.waiting.Add(-1)
	late := time.NewTimer(t.patience(rpc))
	defer late.Stop()
	select {
	case t.calls <- rpc:
	case <-t.closed:
	case <-late.C:
		return errBusy
	}
	return nil
}

// DecodePeer returns the address in a peer's name. A candidate is named ID@address.
// Raft writes down for whom it voted, and may give that vote again to a candidate of
// the same name. With an address alone, that could be another server that has got the
// address since.
func (t *Transport) DecodePeer(peer []byte) raft.ServerAddress {
	if _, address, ok := strings.Cut(string(peer), "@"); ok {
		return raft.ServerAddress(address)
	}
	return raft.ServerAddress(peer)
}

// patience is how long a call waits for Raft. A snapshot waits longer, because it is costly to send again.
func (t *Transport) patience(rpc raft.RPC) time.Duration {
	if req, ok := rpc.Command.(*raft.InstallSnapshotRequest); ok {
		return t.timeout * time.Duration(max(1, req.Size/int64(t.TimeoutScale)))
	}
	return t.timeout
}

// turnAway answers a call instead of Raft.
func turnAway(rpc raft.RPC, err error) {
	if rpc.Reader != nil {
		// Read the rest of the call, or it would be taken for the next one
		// (https://github.com/hashicorp/raft/issues/212).
		_, cut := io.Copy(io.Discard, rpc.Reader)
		err = errors.Join(err, cut)
	}
	rpc.Respond(nil, err)
}

// SetHeartbeatHandler is called by Raft. Its handler takes heartbeats on the
// connection's goroutine, outside of Raft's main loop, so that a slow disk does not
// delay them. But a heartbeat with a new term makes Raft write that term. On a slow
// disk this could end after the main loop has written a later one, and replace it. So
// such heartbeats go to the main loop.
func (t *Transport) SetHeartbeatHandler(beside func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		req, ok := rpc.Command.(*raft.AppendEntriesRequest)
		d := t.disk.Load()
		if !ok || d == nil || !d.inTerm(req.Term, func() { beside(rpc) }) {
			t.hand(rpc)
		}
	})
}
