package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/internal/bulk"
)

// maxPool is how many idle Raft connections are kept for each peer.
const maxPool = 3

// NewTransport returns a Raft transport over a stream layer, such as RaftLayer.
// Connections that the layer dials must have a method PeerID() string: the ID of the
// server that answered. timeout limits how long an RPC may make no progress. Closing the
// transport (the node does) closes the layer and all connections, and ends its goroutines.
func NewTransport(layer raft.StreamLayer, timeout time.Duration, logger hclog.Logger) *Transport {
	if logger == nil {
		logger = hclog.NewNullLogger()
	}
	tracked := &trackedLayer{StreamLayer: layer, open: newConnSet()}
	tracked.node.Store(detached(timeout))
	t := &Transport{
		NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:                  tracked,
			MaxPool:                 maxPool,
			Timeout:                 timeout,
			Logger:                  logger.Named("raft-net"),
			MsgpackUseNewTimeFormat: true,
		}),
		layer:    tracked,
		timeout:  timeout,
		calls:    make(chan raft.RPC),
		closed:   make(chan struct{}),
		failures: make(map[raft.ServerID]*failing),
	}
	t.wg.Go(t.forward)
	return t
}

// Transport is Raft's network transport, with what must happen between Raft and the
// network: it holds back entries for a peer that is down, splits and paces large transfers,
// sends requests for votes again, and can make the local Raft stand for election.
//
// Whoever wraps a transport must keep its method RequestPreVote. Without it Raft turns
// pre-vote off and does not say so.
type Transport struct {
	*raft.NetworkTransport
	layer   *trackedLayer
	timeout time.Duration

	calls  chan raft.RPC // to the local Raft
	closed chan struct{}
	once   sync.Once
	wg     sync.WaitGroup

	commits     commitFeed
	gate        atomic.Pointer[appendGate]
	disk        atomic.Pointer[disk] // while it cannot be written, this server asks for no votes; nil: not known
	voteRetries atomic.Uint64
	holds       atomic.Uint64
	waiting     atomic.Int64 // calls from the network that Raft has not taken yet

	applied      atomic.Pointer[func() uint64] // the last entry that was applied here; nil: not known
	installs     atomic.Uint64                 // snapshots from leaders that Raft began to read
	lateInstalls atomic.Uint64                 // snapshots from leaders that were refused as late

	mu       sync.Mutex
	failures map[raft.ServerID]*failing // peers that entries did not reach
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
	t.layer.open.closeAll()
	t.wg.Wait()
	if err != nil {
		return fmt.Errorf("close raft transport: %w", err)
	}
	return nil
}

// errOther is returned if another server answers at the address of the one that was
// called.
var errOther = errors.New("another server responds there")

// memberAt names a member for Raft's transport: its ID and its address. The transport
// keeps connections by this name and asks the layer to dial it. An address alone would
// not say who must answer. When members have exchanged addresses, one server could then
// answer for two and be counted twice.
func memberAt(id raft.ServerID, address raft.ServerAddress) raft.ServerAddress {
	return raft.ServerAddress(id) + "@" + address
}

// InstallSnapshot sends a peer a snapshot, for as long as this server leads.
func (t *Transport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	data = leaderReader{data, t.layer.node.Load(), req.Term}
	return t.NetworkTransport.InstallSnapshot(id, t.route(id, target), req, resp, data)
}

// TimeoutNow tells a peer to stand for election.
func (t *Transport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.NetworkTransport.TimeoutNow(id, t.route(id, target), req, resp)
}

// trackedLayer keeps a list of all open connections. When Raft's transport is closed,
// it leaves some of them open.
type trackedLayer struct {
	raft.StreamLayer
	open   *connSet
	node   atomic.Pointer[attachment]
	router atomic.Pointer[router]                               // nil without the failure detector
	where  atomic.Pointer[func(raft.Server) raft.ServerAddress] // where a member is reached; nil: at its address in the configuration
}

// Accept waits for a peer's connection.
func (l *trackedLayer) Accept() (net.Conn, error) {
	conn, err := l.StreamLayer.Accept()
	if err != nil {
		return nil, err
	}
	return l.open.track(conn)
}

// Dial connects to a peer, named as by route. The connection paces its writes and sets its own
// deadlines, in place of Raft's fixed ones.
func (l *trackedLayer) Dial(target raft.ServerAddress, timeout time.Duration) (conn net.Conn, err error) {
	id, at, _ := strings.Cut(string(target), "@")
	next := id
	if _, via, relayed := strings.Cut(at, "@"); relayed && l.router.Load() != nil {
		next = via
		if conn, err = l.router.Load().dialRelay(via, id, timeout); err == nil {
			conn, err = l.open.track(conn)
		}
	} else {
		conn, err = l.dialMember(id, raft.ServerAddress(at), timeout)
	}
	if err != nil {
		return nil, err
	}
	return l.pace(conn, next), nil
}

// pace wraps a connection to the server with the ID.
func (l *trackedLayer) pace(conn net.Conn, id string) net.Conn {
	node := l.node.Load()
	return bulk.NewConn(node.ctx, conn, bulk.Config{
		Timeout: node.timing.Transport, Delay: node.timing.Silence / 6,
		Probe: func(ctx context.Context) error { return node.probe(ctx, id) },
	})
}

// dialMember connects to a member directly. It fails if another server responds there.
func (l *trackedLayer) dialMember(id string, address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if where := l.where.Load(); where != nil {
		address = (*where)(raft.Server{ID: raft.ServerID(id), Address: address})
	}
	conn, err := l.StreamLayer.Dial(address, timeout)
	if err != nil {
		return nil, err
	}
	peer, ok := conn.(interface{ PeerID() string })
	if !ok || peer.PeerID() != id {
		return nil, errors.Join(fmt.Errorf("connect to %s at %s: %w", id, address, errOther), conn.Close())
	}
	return l.open.track(conn)
}
