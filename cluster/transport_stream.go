package cluster

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// A snapshot can take minutes on a slow link. Raft's main loop on the follower reads it, and
// gives no vote meanwhile. So both ends give the transfer up when it is in the way.

// errStalled ends a snapshot whose sender may be dead.
var errStalled = errors.New("the snapshot transfer has stalled, and other Raft calls are waiting")

// leaderReader fails once this server no longer leads in the term.
type leaderReader struct {
	io.Reader
	node *attachment
	term uint64
}

func (r leaderReader) Read(p []byte) (int, error) {
	if !r.node.leads(r.term) {
		return 0, ErrNotLeader
	}
	return r.Reader.Read(p)
}

// interruptible passes a call's snapshot through a pipe, because a read of Raft's connection
// cannot be canceled. The response waits until the connection is read to the snapshot's end.
func (t *Transport) interruptible(rpc raft.RPC) raft.RPC {
	node := t.layer.node.Load()
	out, in := io.Pipe()
	responses, copied := make(chan raft.RPCResponse, 1), make(chan error, 1)
	t.wg.Go(func() {
		_, err := io.Copy(in, rpc.Reader)
		in.CloseWithError(err)
		_, err = io.Copy(io.Discard, rpc.Reader)
		copied <- err
	})
	t.wg.Go(func() {
		defer context.AfterFunc(node.ctx, func() { in.CloseWithError(ErrStopped) })()
		select {
		case response := <-responses:
			in.CloseWithError(nil)
			rpc.Respond(response.Response, errors.Join(response.Error, <-copied))
		case <-t.closed:
			in.CloseWithError(ErrStopped)
		}
	})
	reader := &stallReader{out: out, in: in, timeout: node.timing.Transport / 2, wanted: func() bool { return t.waiting.Load() > 0 }}
	return raft.RPC{Command: rpc.Command, Reader: reader, RespChan: responses}
}

// stallReader closes its pipe if nothing arrives for the timeout while Raft is wanted for something
// else. A stall alone ends nothing: the transfer may go on after a short partition.
type stallReader struct {
	out     *io.PipeReader
	in      *io.PipeWriter
	timeout time.Duration
	wanted  func() bool
}

func (r *stallReader) Read(p []byte) (int, error) {
	done := make(chan struct{})
	defer close(done)
	defer time.AfterFunc(r.timeout, func() {
		for !r.wanted() {
			select {
			case <-done:
				return
			case <-time.After(r.timeout / 20):
			}
		}
		r.in.CloseWithError(errStalled)
	}).Stop()
	return r.out.Read(p)
}
