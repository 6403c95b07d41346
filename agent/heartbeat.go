package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/api/wire"
)

// heartbeat tells the servers that this machine lives. It has a transport, and
// so a connection, of its own: a large answer to another loop is never in its
// way.
type heartbeat struct {
	transport http.RoundTripper
	interval  time.Duration
	logger    hclog.Logger
	bootID    string
	// acked is told, after each acknowledged heartbeat, when it was sent, on
	// CLOCK_BOOTTIME. It must not block.
	acked func(sent time.Duration)
	// lease is the shortest time that a pod here goes on without an acknowledged
	// heartbeat, 0 for none.
	lease func() time.Duration

	// holding: clients know this machine by addresses that others take over when it is
	// silent, so it speaks more often. A change is told by kick.
	holding atomic.Bool
	kick    chan struct{}

	sequence uint64

	mu   sync.Mutex
	sent time.Duration // the last acknowledged one, on CLOCK_BOOTTIME
	next chan struct{} // closed when the next one is acknowledged; nil: nobody waits
}

// beatsPerLease is how often a lease is renewed before it would run out.
const beatsPerLease = 4

// holderInterval is the time between two heartbeats of a machine that holds an address,
// and how long one server may take.
const holderInterval = time.Second

// hold says whether the machine holds an address now.
func (h *heartbeat) hold(holding bool) {
	if h.holding.Swap(holding) != holding {
		kick(h.kick)
	}
}

// pace is the time between two heartbeats now.
func (h *heartbeat) pace() time.Duration {
	pace := h.interval
	if h.holding.Load() {
		pace = min(pace, holderInterval)
	}
	if lease := h.lease(); lease > 0 {
		pace = min(pace, lease/beatsPerLease)
	}
	return pace
}

// run beats until ctx ends. After a failure it tries again soon: the interval
// is for healthy times.
func (h *heartbeat) run(ctx context.Context) {
	again := retry{base: 500 * time.Millisecond, limit: h.interval}
	var failing bool
	for ctx.Err() == nil {
		wait := h.pace()
		var err error
		guard(h.logger, "heartbeat", func() {
			err = errors.New("panic")
			err = h.beat(ctx)
		})
		switch {
		case err == nil:
			if failing {
				h.logger.Info("heartbeats are acknowledged again")
			}
			failing = false
			again.reset()
			wait = h.pace()
		case ctx.Err() == nil:
			if !failing {
				h.logger.Warn("heartbeat not acknowledged", "error", err)
			}
			failing = true
			wait = min(again.next(), h.pace())
		}
		select {
		case <-time.After(wait):
		case <-h.kick:
		case <-ctx.Done():
		}
	}
}

// beat sends one heartbeat, to as many servers as it takes.
func (h *heartbeat) beat(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(upstream.WithRetry(ctx), 2*h.interval)
	defer cancel()
	if pace := h.pace(); pace < h.interval {
		ctx = upstream.WithPatience(ctx, pace)
	}
	h.sequence++
	sent, err := runtime.BootTime()
	if err != nil {
		return err
	}
	var ack wire.HeartbeatAck
	beat := wire.Heartbeat{Sequence: h.sequence, BootID: h.bootID}
	if err := call(ctx, h.transport, http.MethodPost, wire.PathHeartbeat, beat, &ack); err != nil {
		return err
	}
	if ack.Sequence != h.sequence {
		return fmt.Errorf("heartbeat %d was acknowledged as %d", h.sequence, ack.Sequence)
	}
	h.mu.Lock()
	h.sent = sent
	if h.next != nil {
		close(h.next)
		h.next = nil
	}
	h.mu.Unlock()
	h.acked(sent)
	return nil
}

// fresh has a heartbeat sent now, and returns when that was, on CLOCK_BOOTTIME, once it is
// acknowledged.
func (h *heartbeat) fresh(ctx context.Context) (time.Duration, error) {
	asked, err := runtime.BootTime()
	if err != nil {
		return 0, err
	}
	for {
		h.mu.Lock()
		sent := h.sent
		if h.next == nil {
			h.next = make(chan struct{})
		}
		next := h.next
		h.mu.Unlock()
		if sent >= asked {
			return sent, nil
		}
		kick(h.kick) // also after one that was under way
		select {
		case <-next:
		case <-ctx.Done():
			return 0, fmt.Errorf("no quorum of servers acknowledges this node's heartbeats: %w", ctx.Err())
		}
	}
}

// readBootID identifies this run of the machine.
func readBootID() (string, error) {
	data, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", fmt.Errorf("boot ID: %w", err)
	}
	return strings.TrimSpace(string(data)), nil
}
