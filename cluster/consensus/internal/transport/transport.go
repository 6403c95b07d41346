// Package transport is what happens between Raft and the network. README.md lists each interception,
// and what it assumes of the library.
package transport

import (
	"errors"
	"fmt"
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

// New returns a transport over a stream layer. Its contract is that of consensus.NewTransport.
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
		consumed: make(chan struct{}),
		closed:   make(chan struct{}),
		failures: make(map[raft.ServerID]*failedPeer),

		appending:       make(chan struct{}, 1),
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

	consumed     chan struct{} // closed when Raft has asked for inbound; the host is attached by then
	consumedOnce sync.Once

	appending chan struct{} // a lock that is held from the check of a request until Raft's response
	proof     proof

	earlyRequests sync.Map // of *earlyRequest, by the voter's raft.ServerID

	commits  commitFeed
	ordered  atomic.Pointer[time.Time] // when a leader last told this server to take over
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

// TimeoutNow tells a peer to campaign.
func (t *Transport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.NetworkTransport.TimeoutNow(id, t.route(id, target), req, resp)
}
