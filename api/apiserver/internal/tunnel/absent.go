package tunnel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// reconnectGrace is how long an agent whose session has ended may take to open another before it counts as absent.
// It is below relayRetry, so the other servers are asked at most twice.
const reconnectGrace = 400 * time.Millisecond

// errAbsent says that no server is connected to the agent. A slow agent is connected.
var errAbsent = fmt.Errorf("%w to any server", ErrNoStream)

// unlessAbsent is the key of a context's value; see UnlessAbsent.
type unlessAbsent struct{}

// UnlessAbsent marks the requests of a caller that asks many agents while a user waits. Such a request waits for a slow
// agent as long as any other, but not for an agent to start.
func UnlessAbsent(ctx context.Context) context.Context {
	return context.WithValue(ctx, unlessAbsent{}, true)
}

// established is the key of a context's value. It marks the dial of a node whose agent has had the time to connect.
type established struct{}

// withSignsOfAbsence adds what the Node tells to the context of UnlessAbsent.
func withSignsOfAbsence(ctx context.Context, node *corev1.Node) context.Context {
	if wire.VerdictOf(node) != wire.Reachable { // the session of a dead machine lasts for seconds after its verdict
		ctx = context.WithValue(ctx, promptly{}, true)
	}
	if time.Since(node.CreationTimestamp.Time) > settleTime { // a wrong clock only adds or drops reconnectGrace
		ctx = context.WithValue(ctx, established{}, true)
	}
	return ctx
}

// dialUnlessAbsent gives up when the other servers have no session either, and none is to be expected.
func (s *Streams) dialUnlessAbsent(ctx context.Context, node string) (net.Conn, error) {
	began := time.Now()
	dial, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	conn, err := s.dialHedged(dial, node, func(ctx context.Context, node string) (net.Conn, error) {
		var conn net.Conn
		err := ErrNoStream
		if s.relays != nil {
			conn, err = s.relays.General(ctx, node)
		}
		hasNoRelay := err != nil && ctx.Err() == nil && !errors.Is(err, ErrRelaysFull)
		mayBeNew := ctx.Value(established{}) == nil && time.Since(began) < reconnectGrace
		if hasNoRelay && !s.expects(node, mayBeNew) {
			cancel(errAbsent)
		}
		return conn, err
	})
	if err != nil && errors.Is(context.Cause(dial), errAbsent) {
		return nil, fmt.Errorf("stream to node %s: %w", node, errAbsent)
	}
	return conn, err
}

// expects reports whether the node's agent has a session, or may be about to open one. The grace counts from the end of
// the last session, so a command with several requests waits only once.
func (s *Streams) expects(node string, mayBeNew bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sessions[node] != nil {
		return true
	}
	if ended, hadSession := s.since[node]; hadSession {
		return time.Since(ended) < reconnectGrace
	}
	return time.Since(s.created) < settleTime || mayBeNew
}
