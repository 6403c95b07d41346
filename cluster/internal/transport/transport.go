// Package transport is what happens between Raft and the network. It holds back entries for a
// peer that is down, splits and paces large transfers, announces commits early, retries vote
// requests, refuses competing pre-votes and stale snapshots, and can make the local Raft start an election.
package transport

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/internal/connset"
)

// MaxPool is how many idle Raft connections are kept for each peer.
const MaxPool = 3

// errResigned fails the RPCs of a leader that makes way for another one.
var errResigned = errors.New("this server has resigned: it has no working link to a majority")

// New returns a transport over a stream layer. Its contract is that of cluster.NewTransport.
func New(layer raft.StreamLayer, timeout time.Duration, logger hclog.Logger) *Transport {
	if logger == nil {
		logger = hclog.NewNullLogger()
	}
	tracked := &streamLayer{StreamLayer: layer, open: connset.New()}
	tracked.host.Store(noHost(timeout))
	t := &Transport{
		NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:                  tracked,
			MaxPool:                 MaxPool,
			Timeout:                 timeout,
			Logger:                  logger.Named("raft-net"),
			MsgpackUseNewTimeFormat: true,
		}),
		layer:    tracked,
		timeout:  timeout,
		inbound:  make(chan raft.RPC),
		closed:   make(chan struct{}),
		failures: make(map[raft.ServerID]*failedPeer),

		refusedPreVotes: make(map[raft.ServerID]uint64),
	}
	t.wg.Go(t.forward)
	return t
}

// Transport is Raft's network transport, with the additions of this package.
//
// Whoever wraps a transport must keep its method RequestPreVote. Without it Raft turns
// pre-vote off and does not say so.
type Transport struct {
	*raft.NetworkTransport
	layer   *streamLayer
	timeout time.Duration

	inbound chan raft.RPC // to the local Raft
	closed  chan struct{}
	once    sync.Once
	wg      sync.WaitGroup

	commits  commitFeed
	resigned atomic.Bool
	waiting  atomic.Int64 // RPCs from the network that Raft has not taken yet

	voteRetries, holds, installs, staleSnapshots atomic.Uint64 // see Stats

	mu              sync.Mutex
	failures        map[raft.ServerID]*failedPeer // peers that entries did not reach
	refusedPreVotes map[raft.ServerID]uint64      // the term in which each peer was last refused
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
	_ raft.WithClose   = (*Transport)(nil)
)

// Close closes the transport, its layer and all connections.
func (t *Transport) Close() error {
	t.once.Do(func() { close(t.closed) })
	t.CloseStreams()
	err := t.NetworkTransport.Close()
	t.layer.open.CloseAll()
	t.wg.Wait()
	if err != nil {
		return fmt.Errorf("close raft transport: %w", err)
	}
	return nil
}

// InstallSnapshot sends a peer a snapshot, for as long as this server leads.
func (t *Transport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	data = leaderReader{data, t.layer.host.Load(), req.Term}
	return t.NetworkTransport.InstallSnapshot(id, t.route(id, target), req, resp, data)
}

// TimeoutNow tells a peer to campaign.
func (t *Transport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.NetworkTransport.TimeoutNow(id, t.route(id, target), req, resp)
}
