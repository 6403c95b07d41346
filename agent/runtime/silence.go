package runtime

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/shepherd-project/shepherd/agent/runtime/shim"
)

// errShimSilent says that a shim keeps its connection open, but has not responded in time.
//
// Silence is no proof of death: the shim may be frozen, throttled or waiting for a disk, while its
// containers work. The kernel closes the connection of a dead one. So a silent shim's pod is adopted
// from its records, and is killed only if somebody removes it.
var errShimSilent = errors.New("the shim does not respond")

// silenceTimeout is how long a shim has for a request that needs no waiting.
func (r *Runtime) silenceTimeout() time.Duration { return r.cfg.StartTimeout / 2 }

// callWithin is call, and returns errShimSilent after the timeout.
func (c *client) callWithin(ctx context.Context, timeout time.Duration, t shim.Type, request any) (shim.Reply, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errShimSilent)
	defer cancel()
	reply, err := c.call(ctx, t, request)
	if errors.Is(err, context.DeadlineExceeded) {
		err = context.Cause(ctx)
	}
	return reply, err
}

// stop asks a shim to stop a container, and waits for that.
func (r *Runtime) stop(ctx context.Context, c *client, name string, grace time.Duration) error {
	timeout := max(grace, max(grace, 0)+r.silenceTimeout()) // the sum can overflow
	_, err := c.callWithin(ctx, timeout, shim.TypeStop, shim.StopRequest{Name: name, Grace: grace})
	return err
}

// observeRecords stands in for a silent shim's response to the greeting. That still takes effect when it comes.
func (p *pod) observeRecords(l *link) (*shim.Record, error) {
	p.r.log.Warn("the shim of a pod does not respond: its containers keep running", "pod", p.uid(), "pid", l.process.pid)
	recorded := p.readStates()
	for name, c := range recorded {
		// Only the beginning of a start and the exit are on record, so the PID stays unknown.
		info, err := os.Stat(filepath.Join(p.r.attemptDir(p.uid(), name, c.Attempt), shim.StateName))
		if err == nil && c.State != shim.Exited {
			c.State, c.StartedAt = shim.Running, info.ModTime()
		}
	}
	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	for name, c := range recorded {
		known := p.containers[name]
		if known == nil || known.Attempt < c.Attempt || known.link != l && known.link.dir == l.dir {
			c.link, p.containers[name] = l, c
		}
	}
	id := new(shim.Record)
	return id, shim.ReadRecord(filepath.Join(l.dir, shim.RecordName), id)
}
