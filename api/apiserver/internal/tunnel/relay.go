package tunnel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// relayDelay is how long an agent may take to respond on its own session before other servers are asked too.
	relayDelay = 200 * time.Millisecond
	// relayRetry is the pause before they are asked again.
	relayRetry = 500 * time.Millisecond
	// deliveryCheck is the time from a write to the check of its delivery, and between further checks.
	deliveryCheck = time.Second
	// stallTime is how long after the first such check a node's kernel may acknowledge nothing before its link
	// counts as cut. An agent gives up its end after about that time too.
	stallTime = 2 * time.Second
	// settleTime outlasts an agent's pause between two attempts to connect, and one attempt.
	settleTime = 10 * time.Second
)

// DialFunc opens a stream to a node's agent. Once it has returned, ctx no longer affects the stream.
type DialFunc = func(ctx context.Context, node string) (net.Conn, error)

// Relays are the ways through the other servers. Each has its own limit, so that open logs and shells cannot fail writes.
type Relays struct {
	General DialFunc
	// Extensions is for webhooks and extension API servers.
	Extensions DialFunc
}

// ErrRelaysFull is returned by a relay, and then by Dial, if that has its limit of streams.
var ErrRelaysFull = errors.New("its agent does not respond to this server, and the other servers already relay as many streams " +
	"as they can: end some logs, exec or port-forward sessions, and see `sheepctl doctor`")

// forExtension is the key of a context's value that marks the dial of an API extension.
type forExtension struct{}

// SetRelays must be called before any other method.
func (s *Streams) SetRelays(relays Relays) { s.relays = &relays }

// Dial opens a stream to the node's agent: on its session, or through another server if that is faster.
// It waits for either until ctx is done, and then returns ErrNoStream: agents reconnect within seconds
// after a server restart.
func (s *Streams) Dial(ctx context.Context, node string) (net.Conn, error) {
	if ctx.Value(promptly{}) != nil {
		conn, err := s.dialPromptly(ctx, node)
		if errors.Is(err, ErrNoStream) && ctx.Value(unlessAbsent{}) != nil {
			err = fmt.Errorf("stream to node %s: %w", node, errAbsent)
		}
		return conn, err
	}
	if ctx.Value(unlessAbsent{}) != nil {
		return s.dialUnlessAbsent(ctx, node)
	}
	return s.dialAnyWay(ctx, node)
}

func (s *Streams) dialAnyWay(ctx context.Context, node string) (net.Conn, error) {
	if s.relays == nil {
		return s.dialOwn(ctx, node)
	}
	if ctx.Value(forExtension{}) != nil {
		return s.dialHedged(ctx, node, s.relays.Extensions)
	}
	return s.dialHedged(ctx, node, s.relays.General)
}

// dialHedged returns the first stream of the agent's own session or of the relay.
func (s *Streams) dialHedged(ctx context.Context, node string, relay DialFunc) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	delay := relayDelay
	if s.session(node) == nil {
		delay = 0
	}
	var relaysFull bool // set before result is sent
	result := make(chan net.Conn, 1)
	hedge := time.AfterFunc(delay, func() {
		var conn net.Conn
		conn, relaysFull = dialRelayed(ctx, relay, node)
		result <- conn
		cancel()
	})
	own, err := s.dialOwn(ctx, node)
	if hedge.Stop() {
		return own, err
	}
	cancel()
	relayed := <-result
	if relayed == nil && err != nil && relaysFull {
		return nil, ErrRelaysFull
	}
	if relayed == nil {
		return own, err
	}
	if err == nil {
		_ = own.Close() // nothing was sent on it
	}
	if ctx.Value(forExtension{}) != nil {
		s.watchForReturn(node)
	}
	return relayed, nil
}

// dialRelayed returns nil if ctx ends first. full says that an attempt has failed for the relay's limit.
func dialRelayed(ctx context.Context, relay DialFunc, node string) (_ net.Conn, full bool) {
	for {
		conn, err := relay(ctx, node)
		if err == nil {
			return conn, false
		}
		full = full || errors.Is(err, ErrRelaysFull)
		if !backoff.Sleep(ctx, relayRetry) {
			return nil, full
		}
	}
}

// DialDirect opens a stream on the session that the node's agent has now. Without one it returns ErrNoStream.
func (s *Streams) DialDirect(ctx context.Context, node string) (net.Conn, error) {
	session := s.session(node)
	if session == nil {
		return nil, ErrNoStream
	}
	return openStream(ctx, session)
}

// watchedConn closes a session whose link is cut while other servers reach the agent. Its streams would
// otherwise hang for a minute, and with them the pooled connections to a webhook.
//
// It closes no session of an agent that nobody reaches: the leader takes a closed session for an agent that has
// exited, whose pods still serve.
type watchedConn struct {
	net.Conn
	streams *Streams
	node    string
	armed   atomic.Bool // a check is due

	mu    sync.Mutex // held during a check
	stall stall
}

// Write has the delivery checked later.
func (c *watchedConn) Write(p []byte) (int, error) {
	c.arm()
	return c.Conn.Write(p)
}

func (c *watchedConn) arm() {
	if !c.armed.Swap(true) {
		time.AfterFunc(deliveryCheck, c.check)
	}
}

func (c *watchedConn) check() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.armed.Store(false)
	socket, open := activityOf(innermost(c.Conn))
	if !open {
		return
	}
	lasted, waiting := c.stall.observe(socket, time.Now())
	if lasted >= stallTime && c.othersReach() {
		c.streams.logger.Warn("the link to a node is cut; its requests go through other servers", "node", c.node)
		_ = c.SetDeadline(time.Now()) // ends the session, and does not wait for the node as Close would
	} else if waiting {
		c.arm()
	}
}

// stall measures how long data has been in flight without any acknowledgement. The age of the last
// acknowledgement alone would not do: on an idle connection that is old when new data has just left.
type stall struct{ since time.Time }

// observe also reports whether data is in flight.
func (s *stall) observe(socket socketActivity, now time.Time) (lasted time.Duration, waiting bool) {
	if socket.allAcknowledged || socket.peerIsFull {
		s.since = time.Time{}
		return 0, false
	}
	if s.since.IsZero() || socket.sinceAcknowledged+kernelTick < now.Sub(s.since) {
		s.since = now
	}
	return now.Sub(s.since), true
}

func (c *watchedConn) othersReach() bool {
	ctx, cancel := context.WithTimeout(context.Background(), stallTime)
	defer cancel()
	conn, err := c.streams.relays.Extensions(ctx, c.node) // the other one may be full
	if err == nil {
		_ = conn.Close() // nothing was sent on it
	}
	return err == nil
}

// Links says which of the cluster's nodes lack a session. It forgets the others.
func (s *Streams) Links(nodes []string) (links wire.AgentLinks) {
	s.mu.Lock()
	defer s.mu.Unlock()
	since := make(map[string]time.Time, len(nodes))
	for _, node := range nodes {
		changed, known := s.since[node]
		if known {
			since[node] = changed
		} else {
			changed = s.created
		}
		switch {
		case time.Since(changed) < settleTime:
			links.Unsettled = append(links.Unsettled, node)
		case s.sessions[node] == nil:
			links.Missing = append(links.Missing, node)
		}
	}
	s.since = since
	return links
}
