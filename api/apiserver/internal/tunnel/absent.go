package tunnel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"
)

// reconnectGrace is how long an agent whose session has ended may take to open another before it counts as absent.
// It is below relayRetry, so the other servers are asked at most twice.
const reconnectGrace = 400 * time.Millisecond

// errAbsent says that no server is connected to the agent. A slow agent is connected.
var errAbsent = fmt.Errorf("%w to any server", ErrNoStream)

// unlessAbsent is the key of a context's value; see UnlessAbsent.
type unlessAbsent struct{}

// UnlessAbsent marks the requests of a caller that gathers evidence from many agents. Such a request waits for a slow
// agent as long as any other, but not for an agent to start.
func UnlessAbsent(ctx context.Context) context.Context {
	return context.WithValue(ctx, unlessAbsent{}, true)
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
		if hasNoRelay && !s.expects(node, began) {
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
func (s *Streams) expects(node string, dialBegan time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sessions[node] != nil {
		return true
	}
	if ended, hadSession := s.since[node]; hadSession {
		return time.Since(ended) < reconnectGrace
	}
	return time.Since(s.created) < settleTime || time.Since(dialBegan) < reconnectGrace
}
